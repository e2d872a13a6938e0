"""Define the entries of Consul's catalog, intentions and discovery chains that traces read."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class HealthCheck:
    """A health check in the Consul catalog. ``status`` is passing, warning or critical."""

    name: str
    status: str
    output: str = ""


@dataclass(frozen=True)
class Upstream:
    """An upstream of a sidecar. The service connects to the upstream at the local ``port``."""

    service: str
    datacenter: str
    port: int
    mode: str = ""
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Instance:
    """A service or sidecar in the Consul catalog. ``local`` is the address to which a sidecar forwards requests.

    Sidecars in ``transparent`` mode need no upstreams within their datacenter.
    """

    id: str
    node: str
    address: str
    port: int
    checks: tuple[HealthCheck, ...] = ()
    local: tuple[str, int] = ("", 0)
    upstreams: tuple[Upstream, ...] = ()
    transparent: bool = False
    service: str = ""
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def critical(self) -> tuple[HealthCheck, ...]:
        """The critical health checks. Consul sends no requests to an instance with a critical check."""
        return tuple(check for check in self.checks if check.status == "critical")


@dataclass(frozen=True)
class Rule:
    """The intention that applies. ``action`` is allow, deny or permissions.

    ``source`` and ``destination`` are empty for the ACL default. ``target`` is set if the path's destination is
    redirected to another service, whose intentions apply.
    """

    action: str
    source: str = ""
    destination: str = ""
    target: str = ""

    @property
    def exact(self) -> bool:
        """Whether the intention names both services without a wildcard."""
        return bool(self.source and self.destination) and "*" not in (self.source, self.destination)


@dataclass(frozen=True)
class ChainTarget:
    """A service in a datacenter to which a discovery chain leads, perhaps only a subset of its instances.

    ``passing`` is the number of healthy instances, or None if it could not be determined. ``allowed`` is False if
    intentions deny all requests of the source.
    """

    service: str
    subset: str
    datacenter: str
    failover: bool = False
    filter: str = ""
    passing: int | None = None
    allowed: bool = True


@dataclass(frozen=True)
class Chain:
    """The destination's discovery chain in the source's datacenter. ``error`` is set if Consul can't compile it."""

    protocol: str = "tcp"
    targets: tuple[ChainTarget, ...] = ()
    error: str = ""
