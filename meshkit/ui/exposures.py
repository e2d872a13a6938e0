"""Examine the exposures repeatedly, including those that were created after the page's start."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from meshkit.errors import MeshkitError
from meshkit.federation import shared_state
from meshkit.federation.context import Context
from meshkit.trace.exposed.collect.gather import examine_exposures
from meshkit.trace.exposed.summary import ExposureSummary


class ExposureReader:
    """Reads the desired state from the first cluster that has it, and then all proxies."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._clusters = sorted(context.clusters, key=lambda dc: not dc.primary)

    def read(self) -> ExposureSummary:
        """Return the current issues of all exposures."""
        self._update_desired_state()
        return examine_exposures(self._context)

    def _update_desired_state(self) -> None:
        """Ask one cluster. If that fails, keep the last known exposures, and ask another cluster the next time."""
        dc = self._clusters[0]
        with suppress(MeshkitError):
            if copy := shared_state.read(self._context.kube[dc.name], dc.namespace):
                stored = copy.identity.federation
                federation = replace(self._context.federation, exposures=stored.exposures, proxies=stored.proxies)
                self._context = replace(self._context, federation=federation)
                return
        self._clusters = [*self._clusters[1:], dc]
