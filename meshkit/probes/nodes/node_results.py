"""Describe the nodes of a cluster, and hold the results of their agents.

A node comes from Kubernetes' Node and from the pod of its agent. It has the attributes that failing nodes may have in
common, and the reason why no agent runs on it. Temporary runs and the collector of a schedule create the same
``NodeResults``, which the collector serves as JSON.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

from meshkit.probes import sample
from meshkit.probes.evaluation.probe_summary import Sketch, Summary

Object = Mapping[str, Any]

NODE = "node"
ZONE = "zone"
POOL = "pool"
KERNEL = "kernel"
IMAGE = "image"
ATTRIBUTES = (ZONE, POOL, KERNEL, IMAGE)

ZONE_LABELS = ("topology.kubernetes.io/zone", "failure-domain.beta.kubernetes.io/zone")
POOL_LABELS = (
    "eks.amazonaws.com/nodegroup",
    "karpenter.sh/nodepool",
    "alpha.eksctl.io/nodegroup-name",
    "kubernetes.azure.com/agentpool",
    "agentpool",
    "cloud.google.com/gke-nodepool",
    "kops.k8s.io/instancegroup",
)
IMAGE_LABELS = ("kubernetes.azure.com/node-image-version", "eks.amazonaws.com/nodegroup-image")
VIRTUAL_LABELS = (("type", "virtual-kubelet"), ("eks.amazonaws.com/compute-type", "fargate"))
PRESSURES = ("MemoryPressure", "DiskPressure", "PIDPressure")

NODE_FIELDS = (
    "metadata.name",
    "metadata.labels",
    "spec.taints",
    "status.conditions.type",
    "status.conditions.status",
    "status.nodeInfo",
)

NOT_READY = "not_ready"
STARTING = "starting"
STOPPED = "stopped"
SILENT = "silent"
REFUSED = "refused"
RESERVED = "reserved"
UNTESTED = {
    "not_linux": "the agent needs Linux",
    "virtual": "the node is virtual",
    RESERVED: "a policy reserves the node for other pods",
    "pressure": "the node is low on memory, disk space or process IDs",
    "full": "the node has no room for the agent",
    NOT_READY: "the node is not ready",
    REFUSED: "the agent's pod was refused",
    STARTING: "the agent has not started",
    STOPPED: "the agent was stopped",
    SILENT: "the agent returned no results",
}
"""The reasons why a node is not tested, by their codes."""

LOST = frozenset({NOT_READY, REFUSED, STARTING, SILENT})
"""The reasons that can hide a fault, so that the result is incomplete."""


@dataclass(frozen=True)
class Node:
    """A node. ``untested`` is empty or a key of ``UNTESTED``. ``address`` is that of the agent's pod."""

    name: str
    zone: str = ""
    pool: str = ""
    kernel: str = ""
    image: str = ""
    untested: str = ""
    detail: str = ""
    pod: str = ""
    address: str = ""

    @property
    def why_untested(self) -> str:
        """The reason why the node is not tested, or an empty string."""
        text = UNTESTED.get(self.untested, self.untested)
        return f"{text}: {self.detail}" if self.detail else text

    @property
    def is_peer(self) -> bool:
        """Whether other nodes probe this node. A silent agent's node may be the broken one."""
        return self.untested in ("", SILENT)


def list_taints(item: Object) -> list[str]:
    """Return the keys of the taints that keep pods off a Node, without those that only reflect its condition."""
    taints = (item.get("spec") or {}).get("taints") or ()
    keys = (taint["key"] for taint in taints if taint["effect"] != "PreferNoSchedule")
    return [key for key in keys if not key.startswith("node.kubernetes.io/")]


def parse_node(item: Object, reserved: Collection[str] = ()) -> Node:
    """Return a Node's attributes, and why it can't get an agent. Agents may not tolerate the ``reserved`` taints."""
    labels = item["metadata"].get("labels") or {}
    status = item.get("status") or {}
    info = status.get("nodeInfo") or {}
    true = {each["type"] for each in status.get("conditions") or () if each["status"] == "True"}
    obstacles = {
        "not_linux": labels.get("kubernetes.io/os", "linux") != "linux",
        "virtual": any(labels.get(key) == value for key, value in VIRTUAL_LABELS),
        RESERVED: any(key in reserved for key in list_taints(item)),
        NOT_READY: "Ready" not in true,
        "pressure": not true.isdisjoint(PRESSURES),
    }
    return Node(
        name=item["metadata"]["name"],
        zone=_get_first(labels, ZONE_LABELS),
        pool=_get_first(labels, POOL_LABELS),
        kernel=info.get("kernelVersion", ""),
        image=_get_first(labels, IMAGE_LABELS) or info.get("osImage", ""),
        untested=next((code for code, applies in obstacles.items() if applies), ""),
    )


def add_agents(nodes: Iterable[Node], pods: Iterable[Object]) -> list[Node]:
    """Return the nodes with their agents' pods, or with the reason why no agent runs."""
    newest_last = sorted(pods, key=lambda pod: pod["metadata"].get("creationTimestamp", ""))
    by_node = {get_node_name(pod): pod for pod in newest_last}
    return [_add_agent(node, by_node.get(node.name)) for node in nodes]


def get_node_name(pod: Object) -> str:
    """Return the node of a pod. A DaemonSet's pod that waits for room names it only in its affinity."""
    spec = pod.get("spec") or {}
    try:
        required = spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        return str(required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0])
    except (KeyError, IndexError):
        return str(spec.get("nodeName", ""))


def _add_agent(node: Node, pod: Object | None) -> Node:
    status = (pod or {}).get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    is_running = conditions.get("Ready", {}).get("status") == "True" and bool(status.get("podIP"))
    if node.untested and not (node.untested == "pressure" and is_running):
        return node
    if pod is None:
        return replace(node, untested=STARTING)
    if pod["metadata"].get("deletionTimestamp"):
        return replace(node, untested=STOPPED)
    if is_running:
        return replace(node, untested="", pod=pod["metadata"]["name"], address=status["podIP"])
    return _explain_pending(node, status, conditions)


def _explain_pending(node: Node, status: Object, conditions: Mapping[str, Object]) -> Node:
    reason = status.get("reason", "")
    if reason.startswith("OutOf") or conditions.get("PodScheduled", {}).get("reason") == "Unschedulable":
        return replace(node, untested="full")
    if status.get("phase") == "Failed":
        return replace(node, untested=REFUSED, detail=reason)
    states = (each.get("state") or {} for each in status.get("containerStatuses") or ())
    waiting = next((state["waiting"].get("reason", "") for state in states if "waiting" in state), "")
    return replace(node, untested=STARTING, detail=waiting)


def _get_first(labels: Mapping[str, str], keys: Iterable[str]) -> str:
    return next((labels[key] for key in keys if labels.get(key)), "")


# The names of the targets in a node's own cluster. They contain a space, so that no cluster can have them.
PEERS = sample.PEERS
DNS = "cluster DNS"


@dataclass(frozen=True)
class NodeResults:
    """The nodes of a cluster and their agents' summaries. ``expected`` has the expectations by target."""

    cluster: str
    nodes: Sequence[Node]
    summaries: Sequence[Summary] = ()
    expected: Mapping[str, Sequence[str]] = field(default_factory=dict)
    by: str = NODE

    def list_current(self) -> Iterator[Summary]:
        """Yield the summaries between agents that still run. A node that left the cluster is not a fault."""
        tested = {node.name for node in self.nodes if not node.untested}
        peers = {(node.name, node.address) for node in self.nodes if node.is_peer}
        for summary in self.summaries:
            series = summary.series
            has_target = series.destination != PEERS or (series.service, series.probe) in peers
            if summary.sent and series.source in tested and has_target:
                yield summary

    def as_json(self) -> dict[str, Any]:
        """Return the results as a JSON object."""
        return {
            "cluster": self.cluster,
            "nodes": [asdict(node) for node in self.nodes],
            "summaries": [summary.as_json() for summary in self.summaries],
            "expected": dict(self.expected),
            "by": self.by,
        }

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> NodeResults:
        """Create results from a JSON object. Raise KeyError, TypeError, ValueError or AttributeError."""
        known = [each.name for each in fields(Node)]
        return cls(
            cluster=str(data["cluster"]),
            nodes=[Node(**{key: str(node[key]) for key in known if key in node}) for node in data["nodes"]],
            summaries=[Summary.from_json(summary) for summary in data["summaries"]],
            expected={str(target): tuple(map(str, texts)) for target, texts in data["expected"].items()},
            by=str(data["by"]),
        )


def compact_summary(summary: Summary) -> Summary:
    """Return a summary with only one distribution, within 0.5%. Thousands of exact ones would need too much memory."""
    latency = summary.latency
    pairs = latency.get_coarse_buckets()
    coarse = replace(latency, buckets=dict(zip(pairs[::2], pairs[1::2], strict=True)))
    if summary.latency_of == "total":
        return replace(summary, rtt=Sketch(), total=coarse)
    return replace(summary, rtt=coarse, total=Sketch(), phases={})
