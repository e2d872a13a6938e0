"""Wrap Kubernetes clients, so that they read pods through the observer if port forwards are forbidden."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from http.client import responses
from time import monotonic
from typing import TypeVar

from meshkit.base.errors import ForbiddenError, NoResponseError, UnreachableError
from meshkit.base.model.observer import Request
from meshkit.clusters.backends.base.kube import Kube, Reply
from meshkit.clusters.backends.forward import GET_S
from meshkit.clusters.backends.observer import NotRelayedError, ObserverClient, SilentPodError
from meshkit.clusters.wrappers.kube import KubeWrapper

PLAIN_GET = re.compile(rb"GET (/[!-~]*) HTTP/1\.1\r\n((Host|User-Agent|x-request-id|Connection): .*\r\n)*\r\n")
"""The requests whose answer doesn't depend on their headers, which the observer doesn't pass on."""

T = TypeVar("T")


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
