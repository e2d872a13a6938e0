"""Compare the resource requests of a datacenter's pods with the capacity of the cluster's nodes.

The requests of pods that already run are ignored, because these requests change, and reading other pods needs
permission for all namespaces. So a pod that fails this check can never start, and a pod that passes it may still stay
pending.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from kubernetes.utils import quantity as kubernetes_quantity

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import OS_LABEL, Manifest, get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul import pod_placement
from meshkit.mesh.consul.pod_placement import Placement
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.chart_interface import Pods

NODE_FIELDS = ("metadata.name", "metadata.labels", "spec", "status.allocatable", "status.addresses")
"""The fields of nodes that preflight reads. The other fields, such as the lists of images, are much larger."""

AUTOSCALER_STATUS = Ref("ConfigMap", "cluster-autoscaler-status", "kube-system")


PROBE = ("60m", "160Mi")
KEEPER = ("20m", "32Mi")
"""The CPU and memory requests of the two pods of charts/mesh-probe."""


@dataclass(frozen=True)
class PodRequests:
    """The requests of each of ``count`` pods, in CPUs and bytes. ``spread`` is whether each pod needs its own node."""

    what: str
    count: int
    cpu: float
    memory: float
    spread: bool = False
    placement: Placement = field(default_factory=Placement)


@dataclass(frozen=True)
class NodeCapacity:
    """The resources that a node can allocate to pods, in CPUs and bytes."""

    name: str
    cpu: float
    memory: float
    labels: Mapping[str, str] = field(default_factory=dict)
    taints: Sequence[Manifest] = ()


@dataclass(frozen=True)
class Capacity:
    """The Linux nodes that are not cordoned. ``autoscaled`` is whether the cluster adds nodes for pending pods."""

    nodes: tuple[NodeCapacity, ...] = ()
    autoscaled: bool = False

    def find_nodes(self, *placements: Placement) -> tuple[NodeCapacity, ...]:
        """Return the nodes that accept a pod with at least one of the placements."""
        return tuple(node for node in self.nodes if any(each.accepts(node.labels, node.taints) for each in placements))

    def fits(self, requests: PodRequests) -> bool:
        """Return whether a node that accepts the pods is large enough for one of them."""
        nodes = self.find_nodes(requests.placement)
        return any(node.cpu >= requests.cpu and node.memory >= requests.memory for node in nodes)


def read_capacity(nodes: Sequence[Manifest], features: Collection[str]) -> Capacity:
    """Return the capacity of the nodes. ``features`` are the keys of the cluster's features in ``platforms.yaml``."""
    autoscaled = any(get_catalog().features[key].adds_nodes for key in features)
    return Capacity(tuple(_read_node(node) for node in nodes if _accepts_pods(node)), autoscaled)


def allow_for_autoscaler(kube: Kube, capacity: Capacity) -> Capacity:
    """Return the capacity as autoscaled if the Cluster Autoscaler runs, because it can add nodes to an empty pool.

    Its pools have maximum sizes, so the default numbers of servers and gateways don't rely on it.
    """
    try:
        return replace(capacity, autoscaled=True) if kube.get(AUTOSCALER_STATUS) else capacity
    except ForbiddenError:
        return capacity


def list_pod_requests(federation: Federation, datacenter: Datacenter) -> tuple[PodRequests, ...]:
    """Return the requests of all pods that ``federate`` installs in a datacenter."""
    chart = get_chart(federation)
    parts = [
        _read_requests(chart.pods, datacenter, part, count)
        for part, count in chart.values.count_pods(datacenter).items()
    ]
    parts.append(_create_probe_requests(datacenter, "probe", PROBE))
    if datacenter.has_keeper:
        parts.append(_create_probe_requests(datacenter, "keeper", KEEPER))
    return tuple(parts)


def _create_probe_requests(datacenter: Datacenter, what: str, requests: tuple[str, str]) -> PodRequests:
    cpu, memory = requests
    return PodRequests(
        what,
        count=1,
        cpu=parse_quantity(cpu),
        memory=parse_quantity(memory),
        placement=pod_placement.get_placement(datacenter, pod_placement.PROBE),
    )


def parse_quantity(quantity: Any) -> float:
    """Parse a Kubernetes quantity. Return 0 for an invalid quantity, which the API server will reject."""
    try:
        return float(kubernetes_quantity.parse_quantity(quantity))
    except ValueError:
        return 0.0


def _read_requests(pods: Pods, datacenter: Datacenter, part: str, count: int) -> PodRequests:
    cpu, memory = pods.requests[part]
    requests = {"cpu": cpu, "memory": memory} | _get_mapping(datacenter, f"{part}.resources.requests")
    return PodRequests(
        part,
        count=count,
        cpu=parse_quantity(requests["cpu"]),
        memory=parse_quantity(requests["memory"]),
        spread=part in pods.spread_parts and "affinity" not in _get_mapping(datacenter, part),
        placement=pod_placement.get_placement(datacenter, part),
    )


def _get_mapping(datacenter: Datacenter, path: str) -> dict[str, Any]:
    """Return a mapping from the user's values, or an empty mapping if the value is missing or invalid."""
    found = get_value(datacenter.values, path)
    return dict(found) if isinstance(found, Mapping) else {}


def _read_node(node: Manifest) -> NodeCapacity:
    given = (node.get("status") or {}).get("allocatable") or {}
    return NodeCapacity(
        str(node["metadata"]["name"]),
        cpu=parse_quantity(given.get("cpu", 0)),
        memory=parse_quantity(given.get("memory", 0)),
        labels=node["metadata"].get("labels") or {},
        taints=(node.get("spec") or {}).get("taints") or (),
    )


def _accepts_pods(node: Manifest) -> bool:
    """Return whether a node runs Linux and is not cordoned."""
    spec = node.get("spec") or {}
    labels = node["metadata"].get("labels") or {}
    return not spec.get("unschedulable") and labels.get(OS_LABEL, "linux") == "linux"


def sum_requests(wanted: Sequence[PodRequests]) -> Iterator[tuple[str, float]]:
    """Yield the total of all requests for each resource."""
    yield "cpu", sum(requests.cpu * requests.count for requests in wanted)
    yield "memory", sum(requests.memory * requests.count for requests in wanted)
