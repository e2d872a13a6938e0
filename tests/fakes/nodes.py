"""Simulate nodes in zones that lose power without a word, as integration/nodes/test_commands.py sees them."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING

from meshkit.base.errors import UnreachableError
from meshkit.clusters.backends.client_protocols import Manifest, Ref

if TYPE_CHECKING:
    from fakes.clock import FakeClock
    from fakes.kube import FakeCluster

GRACE_S = 50.0
HANG_S = 3.0


class Nodes:
    """The nodes that a test adds. Without them, pods have no node.

    Replica N of each workload runs on node N, unless ``placed`` names another node for the pod. ``hangs`` lists the
    pods on stopped nodes to which a connection was opened. ``skew_s`` is added to the times in the Leases.
    """

    def __init__(self, cluster: FakeCluster, clock: FakeClock) -> None:
        self._cluster = cluster
        self._clock = clock
        self._zones: dict[str, str] = {}
        self._stopped_s: dict[str, float] = {}
        self.placed: dict[str, str] = {}
        self.hangs: list[str] = []
        self.skew_s = 0.0

    def add(self, **zones: str) -> None:
        """Add nodes, each with its zone or an empty string."""
        self._zones |= zones
        self._cluster.controllers.append(self._report)
        self._report()

    def stop(self, node: str, *, ago_s: float = 0.0) -> None:
        self._stopped_s[node] = self._clock.monotonic() - ago_s

    def start(self, node: str) -> None:
        del self._stopped_s[node]

    def place(self, pod: Manifest, workload: Manifest) -> None:
        """Put a workload's pod on its node. Kubernetes changes only the condition of a pod on a NotReady node."""
        if not self._zones:
            return
        name = pod["metadata"]["name"]
        replica = int(name.removesuffix("-new").rpartition("-")[2])
        node = pod["spec"]["nodeName"] = self.placed.get(name) or list(self._zones)[replica % len(self._zones)]
        if self._get_silence_s(node) >= GRACE_S and pod["status"]["conditions"][0]["status"] == "True":
            pod["status"]["conditions"] = [{"type": "Ready", "status": "False"}]
            workload["status"]["readyReplicas"] -= 1

    def require(self, pod: str, namespace: str) -> None:
        """Fail like a connection through the API server if the pod's node is stopped."""
        found = self._cluster.find(Ref("Pod", pod, namespace)) or {}
        if found.get("spec", {}).get("nodeName") in self._stopped_s:
            self.hangs.append(pod)
            self._clock.advance(HANG_S)
            raise UnreachableError(f"can't connect to pod {pod} (timed out)", scope=self._cluster.context)

    def _get_silence_s(self, node: str) -> float:
        now_s = self._clock.monotonic()
        return now_s - self._stopped_s.get(node, now_s)

    def _report(self) -> None:
        """Write the Nodes and their Leases, and keep what a test has added to a Node."""
        for name, zone in self._zones.items():
            silence_s = self._get_silence_s(name)
            labels = {"topology.kubernetes.io/zone": zone} if zone else {}
            new = {"kind": "Node", "metadata": {"name": name, "labels": labels}, "spec": {}}
            ready = {"type": "Ready", "status": "Unknown" if silence_s >= GRACE_S else "True"}
            status = {"conditions": [ready], "allocatable": {"cpu": "4", "memory": "8Gi"}}
            self._cluster.put((self._cluster.find(Ref("Node", name)) or new) | {"status": status})
            renewed = self._cluster.time + timedelta(seconds=self.skew_s - silence_s)
            metadata = {"name": name, "namespace": "kube-node-lease"}
            spec = {"renewTime": renewed.strftime("%Y-%m-%dT%H:%M:%S.%fZ")}
            self._cluster.put({"kind": "Lease", "metadata": metadata, "spec": spec})
