"""Wrap clients, so that they take another path if the direct one fails, without their callers noticing.

``NodeAwareKube`` keeps commands from picking or waiting for a pod on a lost node. ``ObservedKube`` reads pods through
the observer if the user may not forward ports. ``FailoverConsul`` and ``ReconnectingConsul`` connect again after the
loss of a Consul server.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from functools import partial
from http import HTTPStatus
from http.client import responses
from time import monotonic

from meshkit.base.errors import ElectionError, ForbiddenError, NoResponseError, UnreachableError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.observer_protocol import Request
from meshkit.clusters.backends.client_protocols import Consul, Execution, Kube, Manifest, Reply
from meshkit.clusters.backends.observer_client import NotRelayedError, ObserverClient, SilentPodError
from meshkit.clusters.backends.pod_channels import GET_S
from meshkit.clusters.node_states import LostPods
from meshkit.clusters.wrappers.wrapper_bases import ConsulWrapper, KubeWrapper, T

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


PLAIN_GET = re.compile(rb"GET (/[!-~]*) HTTP/1\.1\r\n((Host|User-Agent|x-request-id|Connection): .*\r\n)*\r\n")
"""The requests whose answer doesn't depend on their headers, which the observer doesn't pass on."""


class ObservedKube(KubeWrapper):
    """A Kubernetes client that raises the API server's own refusal for all that the observer doesn't relay."""

    def __init__(self, inner: Kube, observer: ObserverClient) -> None:
        super().__init__(inner)
        self._observer = observer

    def pod_get(self, pod: str, namespace: str, port: int, path: str = "/") -> tuple[int, str]:
        """Send a request, if necessary through the observer."""
        direct = partial(super().pod_get, pod, namespace, port, path)
        return self._read(direct, self._get, Request(pod, namespace, port, [path]))

    def loopback_get(self, pod: str, namespace: str, port: int, paths: Sequence[str]) -> Sequence[str]:
        """Send requests, if necessary through the observer."""
        direct = partial(super().loopback_get, pod, namespace, port, paths)
        return self._read(direct, self._get_bodies, Request(pod, namespace, port, paths, GET_S))

    def loopback_send(  # noqa: PLR0913 - as in the protocol
        self, pod: str, namespace: str, port: int, payload: bytes, timeout_s: float, *, until_closed: bool = False
    ) -> Reply:
        """Send bytes. Only a plain GET request can go through the observer."""
        direct = partial(
            super().loopback_send, pod, namespace, port, payload, timeout_s=timeout_s, until_closed=until_closed
        )
        if found := PLAIN_GET.fullmatch(payload):
            return self._read(direct, self._send, Request(pod, namespace, port, [found[1].decode()], timeout_s))
        return direct()

    def _read(self, direct: Callable[[], T], relay: Callable[[Request], T], request: Request) -> T:
        if request.namespace in self._observer.relayed:
            with suppress(NotRelayedError):
                return relay(request)
            return direct()
        try:
            return direct()
        except ForbiddenError:
            with suppress(NotRelayedError):
                result = relay(request)
                self._observer.relayed.add(request.namespace)
                return result
            raise

    def _get(self, request: Request) -> tuple[int, str]:
        (response,) = self._observer.send(request)
        return response.status, response.text

    def _get_bodies(self, request: Request) -> Sequence[str]:
        found = self._observer.send(request)
        for response in found:
            if response.status != HTTPStatus.OK:
                text = f"no valid response from port {request.port} of pod {request.pod}"
                raise UnreachableError(text, detail=f"HTTP status {response.status}", scope=self.context)
        return [response.text for response in found]

    def _send(self, request: Request) -> Reply:
        began = monotonic()
        try:
            (response,) = self._observer.send(request)
        except SilentPodError:
            return Reply(b"", ended=False, took_s=request.timeout_s)
        except NoResponseError:
            return Reply(b"", ended=True, took_s=monotonic() - began)
        status = f"HTTP/1.1 {response.status} {responses.get(response.status, '')}"
        headers = (f"{name}: {value}" for name, value in response.headers.items())
        data = "\r\n".join((status, *headers, "", response.text)).encode()
        return Reply(data, ended=False, took_s=response.took_s)


class FailoverConsul(ConsulWrapper):
    """A Consul client that changes to the server from ``find_other`` after a request has failed.

    It repeats reads. A write raises ElectionError instead, because it may or may not have been applied.
    """

    def __init__(self, client: Consul, find_other: Callable[[], Consul | None]) -> None:
        self._client = client
        self._find_other = find_other
        self._lock = threading.Lock()

    def _read(self, request: Callable[[Consul], T]) -> T:
        client = self._client
        try:
            return request(client)
        except UnreachableError:
            if not self._replace(client):
                raise
        return request(self._client)

    def _write(self, request: Callable[[Consul], T]) -> T:
        client = self._client
        try:
            return request(client)
        except UnreachableError as error:
            if not self._replace(client):
                raise
            text = "lost a Consul server during a request"
            raise ElectionError(text, hint="run the command again", scope=error.scope) from error

    def _replace(self, failed: Consul) -> bool:
        """Return whether this thread or another one has replaced the client that failed."""
        with self._lock:
            if self._client is failed and (other := self._find_other()) is not None:
                self._client = other
            return self._client is not failed


class ReconnectingConsul(ConsulWrapper):
    """A Consul client that connects on first use, and for the next request after an error. It repeats nothing."""

    def __init__(self, connect: Callable[[ExitStack], Consul]) -> None:
        self._connect = connect
        self._lock = threading.Lock()
        self._client: Consul | None = None
        self._stack = ExitStack()

    def close(self) -> None:
        """Close the connection."""
        if self._lock.acquire(timeout=0.1):  # another thread may be connecting, which takes seconds
            self._lock.release()
            self._disconnect(self._client)

    def _read(self, request: Callable[[Consul], T]) -> T:
        return self._send(request)

    def _write(self, request: Callable[[Consul], T]) -> T:
        return self._send(request)

    def _send(self, request: Callable[[Consul], T]) -> T:
        with self._lock:
            if self._client is None:
                self._client = self._connect(self._stack)
            client = self._client
        try:
            return request(client)
        except UnreachableError:
            self._disconnect(client)
            raise

    def _disconnect(self, client: Consul | None) -> None:
        """Close the connection, unless another thread has replaced it."""
        with self._lock:
            if client is self._client:
                self._client = None
                self._stack.close()
