"""Wrap Kubernetes clients, so that no command picks or waits for a pod on a lost node."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager

from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import kubectl
from meshkit.clusters.backends.base.kube import Execution, Kube, Manifest, Reply
from meshkit.clusters.lost_pods import LostPods
from meshkit.clusters.wrappers.kube import KubeWrapper

BY_ADDRESS = "status.podIP="


class NodeAwareKube(KubeWrapper):
    """A Kubernetes client that lists the pods on lost nodes as not ready, and doesn't connect to them."""

    def __init__(self, inner: Kube, lost: LostPods) -> None:
        super().__init__(inner)
        self._lost = lost

    def list(
        self, kind: str, namespace: str = "", *, selector: str = "", fields: str = "", only: Sequence[str] = ()
    ) -> Sequence[Manifest]:
        """Return objects. Pods on lost nodes are not ready, as Kubernetes reports them 50 s later."""
        found = super().list(kind, namespace, selector=selector, fields=fields, only=only)
        if kind != "Pod" or only:
            return found
        return self._lost.correct_readiness(self._inner, found, watches_all=fields.startswith(BY_ADDRESS))

    def logs(self, pod: str, namespace: str, container: str, *, lines: int = 20) -> str:
        """Return the end of a log, or an empty string if the pod's node is lost."""
        if self._lost.find_node(pod, namespace):
            return ""
        return super().logs(pod, namespace, container, lines=lines)

    def history(self, pod: str, namespace: str, container: str, since_s: float, *, previous: bool = False) -> str:
        """Return a recent log, or an empty string if the pod's node is lost."""
        if self._lost.find_node(pod, namespace):
            return ""
        return super().history(pod, namespace, container, since_s, previous=previous)

    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        """Send a request, or fail at once if the pod's node is lost."""
        self._require_node(pod, namespace)
        return super().pod_get(pod, namespace, port, path)

    def exec(
        self, pod: str, namespace: str, container: str, command: Sequence[str]
    ) -> AbstractContextManager[Execution]:
        """Run a command, or fail at once if the pod's node is lost."""
        self._require_node(pod, namespace)
        return super().exec(pod, namespace, container, command)

    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        """Send requests, or fail at once if the pod's node is lost."""
        self._require_node(pod, namespace)
        return super().loopback_get(pod, namespace, port, paths)

    def loopback_send(  # noqa: PLR0913 - as in the protocol
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        """Send bytes, or fail at once if the pod's node is lost."""
        self._require_node(pod, namespace)
        return super().loopback_send(pod, namespace, port, payload, timeout_s, until_closed=until_closed)

    def forward(self, pod: str, namespace: str, port: int, *, local_port: int = 0) -> AbstractContextManager[int]:
        """Forward a port, or fail at once if the pod's node is lost."""
        self._require_node(pod, namespace)
        return super().forward(pod, namespace, port, local_port=local_port)

    def _require_node(self, pod: str, namespace: str) -> None:
        if node := self._lost.find_node(pod, namespace):
            hint = f"check the node: {kubectl(self.context)} describe node {node.name}"
            raise UnreachableError(f"can't reach pod {pod}: {node} doesn't respond", hint=hint, scope=self.context)
