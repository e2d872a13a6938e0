"""Define the hops of a path between two services, in the order in which a request passes the hops."""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.model.problems import Hop

DESCRIPTIONS: dict[Hop, str] = {
    "lookup": "how the source finds the destination: Consul catalog, upstream of its sidecar, DNS",
    "source sidecar": "the source's Envoy",
    "source gateway": "the mesh gateway in the source's datacenter",
    "network": "the network between the source's datacenter and the destination's mesh gateway",
    "destination gateway": "the mesh gateway in the destination's datacenter",
    "destination sidecar": "the destination's Envoy, which applies intentions",
    "service": "the destination itself",
    "control plane": "Consul servers, replication and gossip; requests don't pass this hop",
}
CONTROL_PLANE: Hop = "control plane"
PATH: tuple[Hop, ...] = tuple(hop for hop in DESCRIPTIONS if hop != CONTROL_PLANE)
GATEWAY_HOPS: tuple[Hop, ...] = ("source gateway", "network", "destination gateway")
"""The hops between two datacenters, which all paths through a federation share."""

PLAIN_HOPS: dict[Hop, str] = {
    "source pod": "the pod that connects, with its sidecar and its proxy settings",
    "dns": "the lookup of the destination's name with the pod's resolver settings",
    "egress policy": "the NetworkPolicies that select the source pod",
    "network": "nodes, routers, NAT gateways and firewalls between source and destination",
    "load balancer": "the load balancer, node port, Ingress or Gateway in front of the Service",
    "service": "the Kubernetes Service and its endpoints",
    "ingress policy": "the NetworkPolicies that select the destination pod",
    "destination pod": "the pod that accepts the connection, with its sidecar and its sockets",
    "application": "the TLS handshake and the response",
}
"""The hops of a path without a federation."""


@dataclass(frozen=True)
class ServiceRef:
    """A service in a datacenter."""

    datacenter: str
    service: str

    def __str__(self) -> str:
        return f"{self.datacenter}/{self.service}"


@dataclass(frozen=True)
class ServicePath:
    """A pair of services, the first of which connects to the second."""

    source: ServiceRef
    destination: ServiceRef

    def __str__(self) -> str:
        return f"{self.source} to {self.destination}"

    @property
    def crosses(self) -> bool:
        """Whether the path leaves its datacenter and so passes mesh gateways."""
        return self.source.datacenter != self.destination.datacenter


def order(hop: Hop) -> int:
    """Return the position of a hop on the path. The control plane comes last."""
    return PATH.index(hop) if hop in PATH else len(PATH)
