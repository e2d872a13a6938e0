"""Read the records of all proxies of some exposures."""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.model.exposure import Exposure
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.requests.model import Record


def read(context: Context, exposures: Iterable[Exposure], *, since_s: float) -> Record:
    """Return the requests that have ended in the last ``since_s`` seconds."""
    del context, exposures, since_s
    return Record()
