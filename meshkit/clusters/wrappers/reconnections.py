"""Wrap Consul clients, so that they connect again after the loss of a server."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import ExitStack

from meshkit.base.errors import ElectionError, UnreachableError
from meshkit.clusters.backends.base.consul import Consul
from meshkit.clusters.wrappers.consul import ConsulWrapper, T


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
