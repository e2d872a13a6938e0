"""Define the exposures that come from ServiceExports. They share one set of proxies in each cluster."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import ClassVar

from meshkit.base.model.exposure import NONE, ExposedPort, Exposure, Place, Source

SHARED_NAMESPACE = "meshkit-system"
CONTROLLER = "meshkit-controller"
CONTROLLER_PORT = 8080

STANDARD_ZONE = "clusterset.local"
OWN_ZONE = "meshkit.local"
"""The zone for federations in which GKE's own multi-cluster Services use the standard one."""

MAX_NAME = 63


@dataclass(frozen=True)
class Part:
    """A member of a headless Service, or those ports of another Service that the same datacenters serve."""

    sources: tuple[Source, ...]
    ports: tuple[ExposedPort, ...]
    member: str = ""


@dataclass(frozen=True)
class SharedExposure(Exposure):
    """The ServiceExports with one name. ``callers`` are shared proxies, and ``allowed`` are the calling namespaces.

    Members are named ``HOSTNAME.CLUSTER``. Each cluster chooses its own ``proxy_port``.
    """

    zone: str = NONE
    parts: tuple[Part, ...] | None = None
    """None in the results of ``split``."""
    port_names: tuple[tuple[str, int, str], ...] = ()
    """The datacenter, number and name of each port whose name differs from that in the oldest export."""

    is_shared: ClassVar[bool] = True

    @property
    def servers(self) -> tuple[Place, ...]:
        """Return the proxies that serve the exposure."""
        return list_shared_places(self.datacenters)

    @property
    def dns_name(self) -> str:
        """Return the name that callers resolve. Without a zone, it is relative to the proxies' namespace."""
        if self.zone == NONE:
            return self.import_name
        return f"{super().dns_name}.{self.namespace}.svc.{self.zone}"

    @property
    def import_name(self) -> str:
        """Return the name of the Service that selects the proxies. The hash keeps a-b/c and a/b-c apart."""
        digest = hashlib.sha256(self.traffic_name.encode()).hexdigest()
        stem = f"{self.hostname}-{self.namespace}-{self.pod_hostname}".rstrip("-")
        name = f"{stem}-{digest[:8]}"
        # A team can vary the dropped end of a long name, and search for the hash of another team's name.
        return name if len(name) <= MAX_NAME else f"{stem[:38]}-{digest[:24]}"

    def split(self) -> tuple[Exposure, ...]:
        """Return one exposure for each part."""
        return (self,) if self.parts is None else self._split_parts

    @cached_property
    def _split_parts(self) -> tuple[Exposure, ...]:
        return tuple(
            replace(self, sources=part.sources, ports=part.ports, member=part.member, parts=None)
            for part in self.parts or ()
        )

    def with_port_names(self, datacenter: str) -> SharedExposure:
        """Return the exposure with the names that its ports have in a datacenter's Service."""
        names = {number: name for where, number, name in self.port_names if where == datacenter}
        if not names:
            return self

        def rename(ports: Sequence[ExposedPort]) -> tuple[ExposedPort, ...]:
            return tuple(replace(port, name=names.get(port.port, port.name)) for port in ports)

        parts = self.parts and tuple(replace(part, ports=rename(part.ports)) for part in self.parts)
        return replace(self, ports=rename(self.ports), parts=parts)

    def list_keys(self) -> list[str]:
        """Return the names of all ports in proxies."""
        return [part.get_key(port) for part in self.split() for port in part.ports]

    def with_listeners(self, listeners: Mapping[str, int]) -> SharedExposure:
        """Return a copy with the ports of one cluster's proxies, which are given by key."""

        def assign(each: Exposure) -> tuple[ExposedPort, ...]:
            return tuple(replace(port, proxy_port=listeners.get(each.get_key(port), 0)) for port in each.ports)

        parts = tuple(Part(each.sources, assign(each), each.member) for each in self.split())
        return replace(self, ports=assign(self), parts=parts)


def list_shared_places(datacenters: Iterable[str]) -> tuple[Place, ...]:
    """Return the shared proxies of these datacenters."""
    return tuple(Place(name, SHARED_NAMESPACE) for name in datacenters)


def expose_controllers(datacenters: Sequence[str], zone: str) -> tuple[SharedExposure, ...]:
    """Return an exposure of each datacenter's controller, through which the other controllers read its exports."""
    callers = list_shared_places(datacenters)
    return tuple(
        SharedExposure(
            name=f"meshkit-exports-{name}",
            alias=f"exports-{name}",
            namespace=SHARED_NAMESPACE,
            service=CONTROLLER,
            sources=(Source(name),),
            callers=callers,
            ports=(ExposedPort("http", CONTROLLER_PORT, "http"),),
            zone=zone,
        )
        for name in datacenters
    )


def is_controller(exposure: Exposure) -> bool:
    """Return whether an exposure leads to a controller, and not to an application."""
    return exposure.is_shared and exposure.namespace == SHARED_NAMESPACE
