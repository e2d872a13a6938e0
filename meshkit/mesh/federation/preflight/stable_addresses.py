"""Recommend a stable gateway address where the keeper can't follow a new one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import gateway_service
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts

RESERVING_ANNOTATIONS = (
    "/azure-pip-name",
    "/azure-load-balancer-ipv4",
    "/load-balancer-ip-addresses",
    "/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
    "lbipam.cilium.io/ips",
)
"""The ends of the annotations that select an address on AKS and GKE, and with MetalLB, kube-vip and Cilium.

AWS has none, because a re-created load balancer has another host name, even with Elastic IPs.
"""


def create_notes(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[Note]:
    """Yield one note for the joining datacenters whose new gateway address could need a command.

    If the keeper can register addresses, a stable address of the primary is enough.
    """
    can_move = get_chart(federation).gateways.can_move and all(dc.has_keeper for dc in federation.datacenters)
    exposed = [federation.primary] if can_move else federation.datacenters
    names = [dc.name for dc in exposed if dc.name in seen and not seen[dc.name].marker and _can_address_change(dc)]
    if names:
        event = "the primary gets a new address during another fault" if can_move else "a gateway gets a new address"
        yield Note(
            f"if {event}, requests fail until you run meshkit federate. To prevent that for {', '.join(names)}, "
            "set gatewayAddress to a DNS name, or reserve an address with gatewayAnnotations"
        )


def _can_address_change(datacenter: Datacenter) -> bool:
    """Return whether a re-created load balancer would get another address. Ignore lab clusters."""
    is_reserved = any(key.endswith(RESERVING_ANNOTATIONS) for key in datacenter.gateway_annotations)
    is_real = bool(datacenter.load_balancer) and datacenter.platform != "lab"
    return is_real and gateway_service.is_from_service(datacenter) and not is_reserved
