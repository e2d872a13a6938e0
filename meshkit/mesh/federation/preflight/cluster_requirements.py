"""Check that a cluster's nodes, platform and load balancer meet the requirements of Consul.

These functions evaluate ``ClusterFacts``, and read no cluster. A problem stops the installation. A note names a risk
that meshkit can't confirm, or a setting that prevents a later outage. ``platforms.yaml`` defines messages and limits
for each platform.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.files.inputs import GIB
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms import nat_ports
from meshkit.base.platforms.platform_catalog import get_catalog, get_platform, get_title
from meshkit.mesh.consul import gateway_service, pod_placement
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.preflight import node_capacity
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts

LARGE_SHARE = 0.5
"""The share of the nodes' capacity that Consul can request without a note."""


def find_problems(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[MeshkitError]:
    """Yield the problems that would block the installation."""
    for datacenter in federation.datacenters:
        cluster = seen.get(datacenter.name)
        if cluster and not cluster.refused:
            yield from _check_address_family(datacenter, cluster)
            yield from _check_placement(federation, datacenter, cluster)
            yield from _check_node_size(federation, datacenter, cluster)
            yield from _check_node_count(federation, datacenter, cluster)
            if problem := gateway_service.find_internal_problem(datacenter, exists=cluster.keeps_load_balancer):
                yield problem
            yield from get_chart(federation).preflight.check_platform_permissions(datacenter, cluster.platform_refused)


def create_notes(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[Note]:
    """Yield notes about clusters that don't prevent the installation but may need attention."""
    for datacenter in federation.datacenters:
        cluster = seen.get(datacenter.name)
        if cluster and not cluster.refused:
            yield from _note_large_share(federation, datacenter, cluster)
            yield from _note_missing_load_balancer(datacenter, cluster)
            yield from _note_used_port(datacenter, cluster)
            yield from _note_small_nat(federation, datacenter, cluster)
            yield from get_chart(federation).preflight.create_notes(federation, datacenter, cluster.version)


def find_storage_hint(cluster: ClusterFacts) -> str:
    """Return the hint of a feature that needs its own kind of StorageClass, or an empty string."""
    hints = (feature.storage for key, feature in get_catalog().features.items() if key in cluster.features)
    return next(filter(None, hints), "").replace("KUBECTL", kubectl(cluster.context or "CONTEXT"))


def _check_address_family(datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[MeshkitError]:
    if cluster.is_ipv6:
        yield MeshkitError(
            "meshkit needs IPv4, but the cluster's only or first address family is IPv6",
            hint="use an IPv4 cluster, or a dual-stack cluster whose first address family is IPv4",
            scope=datacenter.name,
        )


def _check_placement(federation: Federation, datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[MeshkitError]:
    """Yield one error for all pods that no node accepts, because of its taints or the pods' node selectors."""
    if cluster.capacity.autoscaled:
        return
    parts = (*get_chart(federation).pods.placed_parts, pod_placement.PROBE)
    refused = [part for part in parts if not cluster.capacity.find_nodes(pod_placement.get_placement(datacenter, part))]
    if not refused:
        return
    keys = ", ".join(part if part == pod_placement.PROBE else f"values.{part}" for part in refused)
    what = "ordinary pods" if len(refused) == len(parts) else f"the pods of {keys}"
    change = f", or set nodeSelector and tolerations in mesh.yaml under {keys}" if cluster.capacity.nodes else ""
    yield MeshkitError(
        f"the cluster has no node that accepts {what}",
        hint=f"add a Linux node{change}. Show labels and taints: {kubectl(datacenter.context)} describe nodes",
        scope=datacenter.name,
    )


def _check_node_size(federation: Federation, datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[MeshkitError]:
    if cluster.capacity.autoscaled:
        return
    for requests in node_capacity.list_pod_requests(federation, datacenter):
        if cluster.capacity.find_nodes(requests.placement) and not cluster.capacity.fits(requests):
            amounts = f"{requests.cpu:g} CPU and {round(requests.memory / GIB, 1):g} GiB"
            less = "" if requests.what == "probe" else f", or request less in values.{requests.what}.resources"
            yield MeshkitError(
                f"no node is large enough for a {requests.what} pod, which requests {amounts}",
                hint=f"add larger nodes{less}",
                scope=datacenter.name,
            )


def _check_node_count(federation: Federation, datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[MeshkitError]:
    """Yield an error if there are too few nodes for pods that need a node each, such as the official servers."""
    if cluster.capacity.autoscaled:
        return
    fewer = "" if cluster.marker else ", or install fewer servers"  # a stored number of servers can't be reduced
    for requests in node_capacity.list_pod_requests(federation, datacenter):
        nodes = len(cluster.capacity.find_nodes(requests.placement))
        if requests.spread and 0 < nodes < requests.count:
            yield MeshkitError(
                f"{requests.count} servers need {requests.count} nodes, but the cluster has only {nodes} for them",
                hint=f"add nodes{fewer}. To allow several servers on one node, set values.server.affinity: null",
                scope=datacenter.name,
            )


def _note_large_share(federation: Federation, datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[Note]:
    pods = node_capacity.list_pod_requests(federation, datacenter)
    nodes = cluster.capacity.find_nodes(*(requests.placement for requests in pods))
    if cluster.capacity.autoscaled or not nodes:
        return
    available = {"cpu": sum(node.cpu for node in nodes), "memory": sum(node.memory for node in nodes)}
    for resource, wanted in node_capacity.sum_requests(pods):
        if available[resource] and wanted > LARGE_SHARE * available[resource]:
            share = f"{wanted / available[resource]:.0%}"
            what = resource.replace("cpu", "CPU capacity")
            text = f"Consul requests {share} of the {what} of all nodes, so some pods may stay pending"
            yield Note(f"{text}. Recommended node size: {_get_smallest_node(datacenter)}", datacenter.name)


def _note_missing_load_balancer(datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[Note]:
    found = get_platform(datacenter.platform)
    if cluster.has_load_balancer or datacenter.gateway_address:
        return
    if found and found.no_load_balancer:
        yield Note(found.no_load_balancer, datacenter.name)
    elif not cluster.may_have_load_balancer:
        yield Note("the cluster may have no load balancer, which the mesh gateway needs", datacenter.name)


def _note_used_port(datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[Note]:
    """Yield a note if the load balancer uses the nodes' ports and another Service already uses the gateway's port."""
    balancer = get_catalog().load_balancers.get(datacenter.load_balancer)
    if balancer and balancer.holds_node_ports and cluster.port_holders:
        named = ", ".join(cluster.port_holders)
        port = datacenter.gateway_port
        text = f"Service {named} already uses port {port}, which {get_title(datacenter.platform)} can assign only once"
        yield Note(f"{text}. Set another gatewayPort, or delete that Service", datacenter.name)


def _note_small_nat(federation: Federation, datacenter: Datacenter, cluster: ClusterFacts) -> Iterator[Note]:
    """Yield a note for a joining cluster behind Cloud NAT. Only the cloud's API reports the real number of ports."""
    has_public_peer = any(not other.gateway_internal for other in federation.datacenters if other is not datacenter)
    is_behind_nat = (
        nat_ports.get_nat(datacenter.platform) is nat_ports.GOOGLE and cluster.has_private_nodes and has_public_peer
    )
    if is_behind_nat and not cluster.marker:
        ports = nat_ports.GOOGLE.ports
        text = f"by default, a private node can open only {ports} connections to another datacenter in two minutes"
        yield Note(f"{text}. Unless your NAT has dynamic port allocation, {nat_ports.GOOGLE.hint}", datacenter.name)


def _get_smallest_node(datacenter: Datacenter) -> str:
    found = get_platform(datacenter.platform)
    return found.node if found else "2 vCPU and 4 GiB"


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


def recommend_stable_addresses(federation: Federation, seen: Mapping[str, ClusterFacts]) -> Iterator[Note]:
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
