"""Track which pods are on lost nodes, and read the marks that ``wrappers.lost_nodes`` leaves in listed pods."""

from __future__ import annotations

import copy
import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, replace

from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.nodes import LostNode, merge_lost
from meshkit.clusters.backends.base.clock import Clock
from meshkit.clusters.backends.base.kube import Kube, Manifest
from meshkit.clusters.silent_nodes import REMEMBER_S, SilentNodes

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
    return merge_lost(node for pod in pods if (node := get_lost_node(pod)) and is_needed(pod))


def is_needed(pod: Manifest) -> bool:
    """Return whether no other pod can take a pod's place yet. A StatefulSet waits until its deleted pod has ended."""
    if get_value(pod, "status.phase") in ("Succeeded", "Failed"):
        return False
    owners = pod["metadata"].get("ownerReferences") or ()
    return not pod["metadata"].get("deletionTimestamp") or any(owner["kind"] == "StatefulSet" for owner in owners)


def was_ready(pod: Manifest) -> bool:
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
