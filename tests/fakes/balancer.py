"""Simulate connections from a Consul server through the load balancer of another datacenter's mesh gateway."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING

from fakes.loopback import FileContent
from meshkit.base.kubernetes import is_ready
from meshkit.clusters.backends.client_protocols import Manifest

if TYPE_CHECKING:
    from fakes.kube import FakeCluster

STATS = "/stats?filter=downstream_cx_no_route"


def is_endpoint(pod: Manifest) -> bool:
    """Return whether a pod is a ready endpoint of the gateway's Services."""
    return pod["metadata"].get("labels", {}).get("component") == "mesh-gateway" and is_ready(pod)


class Balancer:
    """A cluster's load balancer. It sends connections to the pods for which ``is_target`` returns True."""

    def __init__(self, cluster: FakeCluster) -> None:
        self._cluster = cluster
        self._counts: Counter[str] = Counter()
        self.rounds = 0
        self.peers: Mapping[str, FakeCluster] = {}
        self.is_target: Callable[[Manifest], bool] = is_endpoint

    def connect(self, command: Sequence[str]) -> FileContent:
        """Run curl in this cluster. Its URL names a datacenter, whose gateways count and close the connections."""
        if peer := self.peers.get(command[-1].split(".")[-2]):
            peer.balancer.accept()
        return FileContent(self._cluster.context, None)

    def accept(self) -> None:
        """Send a connection to each target."""
        self.rounds += 1
        for pod in self._cluster.every("Pod"):
            name = pod["metadata"]["name"]
            self._counts[name] += self.is_target(pod)
            page = f"tcp.mesh_gateway_local.default.downstream_cx_no_route: {self._counts[name]}\n"
            self._cluster.loopback.admin.setdefault(name, {})[STATS] = page
