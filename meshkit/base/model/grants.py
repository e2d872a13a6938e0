"""Define the rows of the table of access."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

Verdict = Literal["allow", "deny", "permissions", "unknown"]
Kind = Literal["caller", "site", "namespace", "range", "cluster", "probe", "sidecar", "denial"]


@dataclass(frozen=True)
class Grant:
    """A caller's access to a Service.

    ``source`` is ``CLUSTER/NAMESPACE``, ``CLUSTER/*``, ``CLUSTER/CIDR``, a site, or a service with a sidecar.
    ``destination`` is ``NAMESPACE/SERVICE``, or such a name. ``reason`` names the grant, or the rule that overrides it.
    """

    source: str
    destination: str
    action: Verdict
    kind: Kind
    reason: str
    undo: str = ""
    """The command that removes the grant, or lifts the denial."""
    exposure: str = ""
    """The exposure's unique name."""
    hostname: str = ""
    """The name that the caller resolves."""
    proxies: str = ""
    """The ``CLUSTER/NAMESPACE`` of the calling proxies, whose identity the serving side sees."""
    last_used: float | None = None
    unused_since: float | None = None
    """Unix times. If both are None, it is unknown whether the grant is in use."""

    @property
    def is_open(self) -> bool:
        """Return whether the caller may get through."""
        return self.action != "deny"
