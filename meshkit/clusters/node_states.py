"""Find nodes that don't respond, also before Kubernetes notices, and mark the pods on them.

Kubernetes reports the pods of a node without power as ready for 50 s (node-monitor-grace-period). Meanwhile, port
forwards to these pods hang. A Lease's age alone shows nothing, because the node's clock can be wrong. So
``SilentNodes`` tests a node with a port forward, and remembers the result for some seconds.

``NodeAwareKube`` passes each list of pods through ``LostPods``, which marks the pods on lost nodes as not ready. Other
code therefore avoids these pods without knowing about nodes, and can read the mark with ``get_lost_node``.
"""

from __future__ import annotations

import copy
import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from datetime import datetime
from functools import partial

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import ZONE_LABEL, get_condition, get_labels, get_name, get_value, is_ready
from meshkit.base.model.federation_state import LostNode, merge_lost_nodes
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.backends.clock import Clock
from meshkit.clusters.concurrent_calls import call_all

LEASE_NAMESPACE = "kube-node-lease"

STALE_S = 15.0
"""The age from which a node's Lease is overdue. Kubelets renew it every 10 s."""

REMEMBER_S = 10.0
"""Seconds for which a node's state is used without another test."""

DISCARD_PORT = 9
"""The port to which a test opens a port forward. No data is sent, and the pod need not listen."""

CONCURRENT_NODES = 16


@dataclass(frozen=True)
class _Test:
    """The test of a node. ``responds`` is None if the test opened no port forward."""

    responds: bool | None = None
    is_overdue: bool = False
    is_reported: bool = False
    zone: str = ""


@dataclass(frozen=True)
class _Result:
    lost: LostNode | None
    expires_s: float


class SilentNodes:
    """The states of one cluster's nodes. Thread-safe, and concurrent callers share the tests.

    A node is lost if Kubernetes reports that. It is also lost if a port forward to one of its pods fails while another
    node responds or its own Lease is overdue. So a firewall between the API server and all nodes accuses no node.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._results: dict[str, _Result] = {}
        self._responding: set[str] = set()
        self._doubted: set[str] = set()

    @property
    def has_nodes(self) -> bool:
        """Return whether any node was tested."""
        return bool(self._results)

    def doubt(self) -> None:
        """Test each node again with a port forward when it is needed next."""
        with self._lock:
            self._doubted = set(self._results)

    def find(self, kube: Kube, pods: Sequence[Manifest]) -> dict[str, LostNode]:
        """Return the lost ones among the nodes of these pods, by name."""
        by_node: dict[str, list[Manifest]] = {}
        for pod in pods:
            if node := get_value(pod, "spec.nodeName"):
                by_node.setdefault(node, []).append(pod)
        with self._lock:
            if due := {node: found for node, found in by_node.items() if self._is_due(node)}:
                self._update(kube, due)
            return {node: lost for node in by_node if (lost := self._results[node].lost)}

    def _is_due(self, node: str) -> bool:
        result = self._results.get(node)
        return result is None or node in self._doubted or self._clock.monotonic() >= result.expires_s

    def _update(self, kube: Kube, due: Mapping[str, Sequence[Manifest]]) -> None:
        has_several = len({*due, *self._results}) > 1
        calls = {node: partial(self._test, kube, node, pods, has_several=has_several) for node, pods in due.items()}
        tests: dict[str, _Test] = call_all(calls, limit=CONCURRENT_NODES)[0]
        self._responding |= {node for node, test in tests.items() if test.responds}
        self._responding -= {node for node, test in tests.items() if test.responds is False or test.is_reported}
        self._doubted -= due.keys()
        for node in due:
            test = tests.get(node, _Test())
            is_silent = test.responds is False and (test.is_overdue or bool(self._responding))
            lost = LostNode(node, test.zone, test.is_reported) if is_silent or test.is_reported else None
            self._results[node] = _Result(lost, self._clock.monotonic() + REMEMBER_S)

    def _test(self, kube: Kube, name: str, pods: Sequence[Manifest], *, has_several: bool) -> _Test:
        """Test a node. Open no port forward while a node that has responded, or the only node, renews its Lease."""
        node = None if all(map(is_ready, pods)) else _read(kube, Ref("Node", name))
        if get_condition(node or {}, "Ready").get("status") == "Unknown":
            return _Test(is_reported=True, zone=get_zone(node))
        is_proven = name in self._responding and name not in self._doubted
        if is_proven or not has_several:
            is_overdue = _is_overdue(kube, name)
            if is_overdue is False or (is_overdue is None and not has_several):
                return _Test()
        responds = _responds(kube, pods)
        if responds is not False:
            return _Test(responds)
        is_overdue = _is_overdue(kube, name)
        if is_overdue is False and not any(map(_is_serving, pods)):
            return _Test()  # a kubelet also refuses port forwards to a pod that has just ended
        zone = get_zone(node or _read(kube, Ref("Node", name)))
        return _Test(responds=False, is_overdue=bool(is_overdue), zone=zone)


def get_zone(node: Manifest | None) -> str:
    """Return a node's zone, or an empty string."""
    return get_labels(node).get(ZONE_LABEL, "") if node else ""


def _read(kube: Kube, ref: Ref) -> Manifest | None:
    """Return an object, or None if it is missing or can't be read. Many users may not read nodes and their Leases."""
    try:
        return kube.get(ref)
    except MeshkitError:
        return None


def _is_overdue(kube: Kube, node: str) -> bool | None:
    """Return whether a node has missed the renewal of its Lease, or None if that is unknown."""
    renewed = get_value(_read(kube, Ref("Lease", node, LEASE_NAMESPACE)), "spec.renewTime")
    with suppress(MeshkitError):
        if renewed:
            return (kube.clock() - datetime.fromisoformat(renewed)).total_seconds() >= STALE_S
    return None


def _is_serving(pod: Manifest) -> bool:
    return is_ready(pod) and not pod["metadata"].get("deletionTimestamp")


def _responds(kube: Kube, pods: Sequence[Manifest]) -> bool | None:
    """Return whether a port forward to one of a node's pods opens, or None if that can't be tested."""
    running = [pod for pod in pods if get_value(pod, "status.phase") == "Running"]
    if not running:
        return None
    pod = max(running, key=_is_serving)
    try:
        kube.loopback_get(get_name(pod), pod["metadata"]["namespace"], DISCARD_PORT, ())
    except UnreachableError:
        return False
    except MeshkitError:
        return None
    return True


MARK = "meshkitLostNode"
"""The key in a listed pod's status that describes its lost node."""


class NodeStates:
    """The states of the nodes in all clusters of a connection.

    Only the nodes of pods that ``is_watched`` accepts, or that a list selects by address, are tested. So the number of
    tests doesn't grow with the cluster.
    """

    def __init__(self, clock: Clock, is_watched: Callable[[Manifest], bool]) -> None:
        self._clock = clock
        self._is_watched = is_watched
        self._lock = threading.Lock()
        self._clusters: dict[str, LostPods] = {}

    def has_nodes(self, cluster: str) -> bool:
        """Return whether a list has contained a watched pod on one of the cluster's nodes."""
        return self.get(cluster).nodes.has_nodes

    def doubt(self, cluster: str) -> None:
        """Test the cluster's nodes again at the next list, because a connection has failed or much depends on them."""
        self.get(cluster).nodes.doubt()

    def get(self, cluster: str) -> LostPods:
        """Return the record of a cluster's pods on lost nodes. Create it on first use."""
        with self._lock:
            if cluster not in self._clusters:
                self._clusters[cluster] = LostPods(self._clock, self._is_watched)
            return self._clusters[cluster]


def get_lost_node(pod: Manifest) -> LostNode | None:
    """Return the node of a listed pod if that node is lost."""
    mark = get_value(pod, f"status.{MARK}")
    return replace(LostNode(**mark), pods=(get_name(pod),)) if mark else None


def list_lost_nodes(pods: Iterable[Manifest]) -> tuple[LostNode, ...]:
    """Return the lost nodes of listed pods. Ignore pods that have ended, or that a Deployment has replaced."""
    return merge_lost_nodes(node for pod in pods if (node := get_lost_node(pod)) and is_needed(pod))


def is_needed(pod: Manifest) -> bool:
    """Return whether no other pod can take a pod's place yet. A StatefulSet waits until its deleted pod has ended."""
    if get_value(pod, "status.phase") in ("Succeeded", "Failed"):
        return False
    owners = pod["metadata"].get("ownerReferences") or ()
    return not pod["metadata"].get("deletionTimestamp") or any(owner["kind"] == "StatefulSet" for owner in owners)


def count_ready(deployment: Manifest | None, pods: Iterable[Manifest]) -> int:
    """Return a Deployment's ready replicas, without those of its pods that are on lost nodes."""
    reported: int = get_value(deployment, "status.readyReplicas") or 0
    return max(0, reported - sum(map(_was_ready, pods)))


def _was_ready(pod: Manifest) -> bool:
    """Return whether Kubernetes still counts a pod on a lost node as ready."""
    return bool(get_value(pod, f"status.{MARK}WasReady")) and not pod["metadata"].get("deletionTimestamp")


class LostPods:
    """The pods of one cluster that were on lost nodes when they were last listed."""

    def __init__(self, clock: Clock, is_watched: Callable[[Manifest], bool]) -> None:
        self.nodes = SilentNodes(clock)
        self._clock = clock
        self._is_watched = is_watched
        self._lost: dict[tuple[str, str], tuple[LostNode, float]] = {}

    def correct_readiness(self, kube: Kube, pods: Sequence[Manifest], *, watches_all: bool) -> list[Manifest]:
        """Return the pods of a list. Replace each pod on a lost node with a copy that is marked and not ready."""
        watched = [pod for pod in pods if get_value(pod, "spec.nodeName") and (watches_all or self._is_watched(pod))]
        lost = self.nodes.find(kube, watched)
        marked = {}
        for pod in watched:
            key = _get_key(pod)
            if node := lost.get(pod["spec"]["nodeName"]):
                self._lost[key] = (node, self._clock.monotonic() + REMEMBER_S)
                marked[key] = _mark(pod, node)
            else:
                self._lost.pop(key, None)
        return [marked.get(_get_key(pod), pod) for pod in pods]

    def find_node(self, pod: str, namespace: str) -> LostNode | None:
        """Return a pod's node if a recent list has shown that it is lost."""
        node, expires_s = self._lost.get((namespace, pod), (None, 0.0))
        return node if self._clock.monotonic() < expires_s else None


def _get_key(pod: Manifest) -> tuple[str, str]:
    return pod["metadata"]["namespace"], get_name(pod)


def _mark(pod: Manifest, node: LostNode) -> Manifest:
    pod = copy.deepcopy(pod)
    status = pod.setdefault("status", {})
    status[MARK] = asdict(node)
    for condition in status.get("conditions") or ():
        if condition["type"] == "Ready":
            status[f"{MARK}WasReady"] = condition["status"] == "True"
            condition["status"] = "False"
    for container in status.get("containerStatuses") or ():
        container["ready"] = False
    return pod
