"""Find nodes that don't respond, also before Kubernetes notices.

Kubernetes reports the pods of a node without power as ready for 50 s (node-monitor-grace-period). Meanwhile, port
forwards to these pods hang. A Lease's age alone shows nothing, because the node's clock can be wrong.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import partial

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import get_condition, get_labels, get_name, get_value, is_ready
from meshkit.base.model.nodes import LostNode
from meshkit.clusters.backends.base.clock import Clock
from meshkit.clusters.backends.base.kube import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all

ZONE_LABEL = "topology.kubernetes.io/zone"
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
