"""Wrap Kubernetes clients, so that no command picks or waits for a pod on a lost node.

In lists, such a pod is not ready, as Kubernetes reports it 50 s later. Connections to the pod fail at once.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict, replace
from typing import Any, cast

from meshkit.backends.base.clock import Clock
from meshkit.backends.base.kube import Kube, Manifest
from meshkit.errors import UnreachableError
from meshkit.fleet.silent_nodes import REMEMBER_S, SilentNodes
from meshkit.kubernetes import get_name, get_value, kubectl
from meshkit.model.nodes import LostNode, merge_lost

MARK = "meshkitLostNode"
"""The key in a listed pod's status that describes its lost node."""

BY_ADDRESS = "status.podIP="
CONNECTIONS = frozenset({"pod_get", "exec", "loopback_get", "loopback_send", "forward"})
"""The methods of ``Kube`` that connect to the pod in their first two arguments."""


class NodeStates:
    """The states of the nodes in all clusters of a connection.

    Only the nodes of pods that ``is_watched`` accepts, or that a list selects by address, are tested. So the number of
    tests doesn't grow with the cluster.
    """

    def __init__(self, clock: Clock, is_watched: Callable[[Manifest], bool]) -> None:
        self._clock = clock
        self._is_watched = is_watched
        self._lock = threading.Lock()
        self._clusters: dict[str, _ClusterPods] = {}

    def wrap(self, cluster: str, kube: Kube) -> Kube:
        """Return a client that reports the pods on lost nodes as not ready."""
        return cast(Kube, _NodeAwareKube(kube, self._get(cluster)))

    def has_nodes(self, cluster: str) -> bool:
        """Return whether a list has contained a watched pod on one of the cluster's nodes."""
        return self._get(cluster).nodes.has_nodes

    def doubt(self, cluster: str) -> None:
        """Test the cluster's nodes again at the next list, because a connection has failed or much depends on them."""
        self._get(cluster).nodes.doubt()

    def _get(self, cluster: str) -> _ClusterPods:
        with self._lock:
            if cluster not in self._clusters:
                self._clusters[cluster] = _ClusterPods(self._clock, self._is_watched)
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


class _ClusterPods:
    """The pods of one cluster that were on lost nodes when they were last listed."""

    def __init__(self, clock: Clock, is_watched: Callable[[Manifest], bool]) -> None:
        self.nodes = SilentNodes(clock)
        self._clock = clock
        self._is_watched = is_watched
        self._lost: dict[tuple[str, str], tuple[LostNode, float]] = {}

    def mark(self, kube: Kube, pods: Sequence[Manifest], *, watches_all: bool) -> None:
        """Change the status of the listed pods that are on lost nodes."""
        watched = [pod for pod in pods if get_value(pod, "spec.nodeName") and (watches_all or self._is_watched(pod))]
        lost = self.nodes.find(kube, watched)
        for pod in watched:
            key = (pod["metadata"]["namespace"], get_name(pod))
            if node := lost.get(pod["spec"]["nodeName"]):
                self._lost[key] = (node, self._clock.monotonic() + REMEMBER_S)
                _mark(pod, node)
            else:
                self._lost.pop(key, None)

    def find_node(self, pod: str, namespace: str) -> LostNode | None:
        """Return a pod's node if a recent list has shown that it is lost."""
        node, expires_s = self._lost.get((namespace, pod), (None, 0.0))
        return node if self._clock.monotonic() < expires_s else None


def _mark(pod: Manifest, node: LostNode) -> None:
    status = pod.setdefault("status", {})
    status[MARK] = asdict(node)
    for condition in status.get("conditions") or ():
        if condition["type"] == "Ready":
            status[f"{MARK}WasReady"] = condition["status"] == "True"
            condition["status"] = "False"
    for container in status.get("containerStatuses") or ():
        container["ready"] = False


class _NodeAwareKube:
    """A Kubernetes client that knows which pods are on lost nodes."""

    def __init__(self, kube: Kube, pods: _ClusterPods) -> None:
        self._kube = kube
        self._pods = pods

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._kube, name)
        if name not in CONNECTIONS:
            return found

        def connect(pod: str, namespace: str, *arguments: Any, **options: Any) -> Any:
            if node := self._pods.find_node(pod, namespace):
                context = self._kube.context
                hint = f"check the node: {kubectl(context)} describe node {node.name}"
                raise UnreachableError(f"can't reach pod {pod}: {node} doesn't respond", hint=hint, scope=context)
            return found(pod, namespace, *arguments, **options)

        return connect

    def list(self, kind: str, *arguments: Any, **options: Any) -> Sequence[Manifest]:
        found = self._kube.list(kind, *arguments, **options)
        if kind == "Pod" and not options.get("only"):
            self._pods.mark(self._kube, found, watches_all=options.get("fields", "").startswith(BY_ADDRESS))
        return found

    def logs(self, pod: str, namespace: str, *arguments: Any, **options: Any) -> str:
        return "" if self._pods.find_node(pod, namespace) else self._kube.logs(pod, namespace, *arguments, **options)

    def history(self, pod: str, namespace: str, *arguments: Any, **options: Any) -> str:
        return "" if self._pods.find_node(pod, namespace) else self._kube.history(pod, namespace, *arguments, **options)
