"""Define the state of one Envoy on a path: configuration, certificate and counters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime

from meshkit.mesh.consul.envoy_listeners import Listener

REQUEST_S = 3.0
"""Typical seconds between reading the counters before and after the tagged request."""

MAX_OTHERS = 0.5
"""Maximum number of other requests in REQUEST_S. With more, counters can't show what the tagged request did."""


@dataclass(frozen=True)
class ProxyCertificate:
    """The mesh certificate that a proxy presents."""

    spiffe: str
    not_before: datetime
    not_after: datetime
    serial: str = ""

    @property
    def trust_domain(self) -> str:
        """The host part of the SPIFFE ID."""
        return self.spiffe.removeprefix("spiffe://").partition("/")[0]

    @property
    def service(self) -> str:
        """The service in the SPIFFE ID."""
        return self.spiffe.rpartition("/svc/")[2]


@dataclass(frozen=True)
class EnvoyCluster:
    """A cluster in an Envoy's configuration. Each endpoint has an address, a port and, if unhealthy, Envoy's reason."""

    name: str
    endpoints: tuple[tuple[str, int, str], ...] = ()
    max_connections: int = 0
    connect_timeout_s: float = 5.0

    @property
    def healthy(self) -> tuple[tuple[str, int], ...]:
        """Endpoints to which Envoy sends requests."""
        return tuple((address, port) for address, port, reason in self.endpoints if not reason)


@dataclass(frozen=True)
class Proxy:
    """One Envoy. ``counters`` are increases during the tagged request, ``totals`` the values since Envoy started.

    ``flags`` are response flags from the access log, if Envoy writes one. ``rejected`` are Envoy's errors about its
    configuration. ``skew_s`` is positive if Envoy's clock is ahead of this machine's.
    """

    id: str
    pod: str
    state: str = "LIVE"
    connected: bool | None = True
    configured: bool = True
    rejected: tuple[str, ...] = ()
    warming: tuple[str, ...] = ()
    leaf: ProxyCertificate | None = None
    trusted: frozenset[str] = frozenset()
    clusters: Mapping[str, EnvoyCluster] = field(default_factory=dict)
    listeners: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    http: bool = False
    counters: Mapping[str, int] = field(default_factory=dict)
    totals: Mapping[str, int] = field(default_factory=dict)
    flags: tuple[str, ...] = ()
    skew_s: float | None = None
    uptime_s: float = 0.0
    filter_chains: tuple[Listener, ...] = ()

    def is_busy(self, *parts: str) -> bool:
        """Whether other requests are so frequent that they probably increased the counters with these name parts."""
        total = sum(value for name, value in self.totals.items() if all(part in name for part in parts))
        return self.uptime_s > 0 and total * REQUEST_S > MAX_OTHERS * self.uptime_s

    def growth(self, *parts: str) -> int:
        """Return the total increase of the counters whose names contain all of these parts."""
        return sum(value for name, value in self.counters.items() if all(part in name for part in parts))
