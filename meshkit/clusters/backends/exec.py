"""Run commands in containers, like ``kubectl exec -i``.

Each WebSocket frame starts with the number of a channel: stdin, stdout, stderr or the result as a Status object.
https://github.com/kubernetes/kubernetes/blob/v1.34.4/staging/src/k8s.io/apimachinery/pkg/util/remotecommand/constants.go
"""

from __future__ import annotations

import json
import select
import time
from collections.abc import Callable, Iterator
from typing import Any, Self

import websocket

from meshkit.base.errors import DeadlineError, LostConnectionError, MeshkitError, UnreachableError
from meshkit.base.redaction.messages import shorten
from meshkit.clusters.backends import connection_failure, kube_errors
from meshkit.clusters.backends.channel import KeepAlive, PodChannel, has_buffered_data

PROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")
STDIN = 0
STDOUT = 1
STDERR = 2
RESULT = 3
CHUNK = 32 * 1024
"""The number of stdin bytes to send in each frame. Frames larger than the kubelet's buffer do not arrive intact."""

POLL_S = 0.25
MAX_LINE_LENGTH = 64 << 20
STDERR_KEPT = 2000
STDERR_BUFFER = 32 * 1024
"""More is buffered than shown, so that redaction sees the start of a secret."""


class Exec:
    """A command in a container, which runs through a WebSocket to the pod's exec subresource."""

    def __init__(self, pod_channel: PodChannel) -> None:
        self._channel = pod_channel
        self._context = pod_channel.context
        self._pod = pod_channel.pod
        self._connection: Any = None
        self._keep_alive = KeepAlive(None)
        self._stderr = ""

    def __enter__(self) -> Self:
        """Start the command."""
        self._connection = self._channel.connect(PROTOCOLS)
        self._keep_alive = KeepAlive(self._connection)
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connection, which also closes the command's stdin."""
        if self._connection is not None:
            self._connection.shutdown()

    def send(self, data: bytes) -> None:
        try:
            for begin in range(0, len(data), CHUNK):
                self._connection.send_binary(bytes((STDIN,)) + data[begin : begin + CHUNK])
        except (websocket.WebSocketException, OSError) as error:
            raise self._create_lost_error(error) from error

    def lines(self, until: float, stopped: Callable[[], bool]) -> Iterator[bytes]:
        rest = b""
        while (part := self._read(until, stopped)) is not None:
            *whole, rest = (rest + part).split(b"\n")
            yield from whole
            if len(rest) > MAX_LINE_LENGTH:
                limit = MAX_LINE_LENGTH >> 20
                raise MeshkitError(f"pod {self._pod} sent a line longer than {limit} MiB", scope=self._context)
        if rest:
            yield rest

    def chunks(self, until: float) -> Iterator[bytes]:
        while (part := self._read(until, lambda: False)) is not None:
            yield part

    def _read(self, until: float, stopped: Callable[[], bool]) -> bytes | None:
        """Return the next bytes from stdout, or None after the command succeeded.

        Return an empty value if the command writes nothing for POLL_S.
        """
        while self._wait(until, stopped):
            self._keep_alive.postpone()
            try:
                opcode, frame = self._connection.recv_data_frame(control_frame=True)
            except (websocket.WebSocketException, OSError) as error:
                raise self._create_lost_error(error) from error
            if opcode == websocket.ABNF.OPCODE_CLOSE:
                raise self._create_lost_error(None)
            if opcode != websocket.ABNF.OPCODE_BINARY or not frame.data:
                continue
            number = frame.data[0]
            payload = bytes(frame.data[1:])
            if number == STDOUT and payload:
                return payload
            if number == STDERR:
                self._stderr = (self._stderr + payload.decode(errors="replace"))[-STDERR_BUFFER:]
            elif number == RESULT:
                self._check_result(payload)
                return None
        return b""

    def _wait(self, until: float, stopped: Callable[[], bool]) -> bool:
        """Wait up to POLL_S and return whether there are bytes to read."""
        if stopped():
            raise MeshkitError("interrupted", scope=self._context)
        left = until - time.monotonic()
        if left <= 0:
            raise DeadlineError(
                f"the command in pod {self._pod} did not end in time",
                hint="check the pod's node and the network connection to the cluster",
                detail=shorten(self._stderr, STDERR_KEPT, keep="end"),
                scope=self._context,
            )
        self._keep_alive.ping_if_due()
        ready = select.poll()  # select() fails for file descriptors from 1024
        ready.register(self._connection.sock, select.POLLIN)
        return has_buffered_data(self._connection) or bool(ready.poll(1000 * min(POLL_S, left)))

    def _check_result(self, payload: bytes) -> None:
        """Raise MeshkitError with the command's stderr if the command failed."""
        try:
            result = json.loads(payload)
        except ValueError:
            result = {}
        if result.get("status") != "Success":
            reason = str(result.get("message") or "the command failed without a message")
            detail = shorten(self._stderr.strip(), STDERR_KEPT, keep="end")
            raise MeshkitError(f"pod {self._pod}: {reason}", detail=detail, scope=self._context)

    def _create_lost_error(self, error: Exception | None) -> UnreachableError:
        reason = connection_failure.describe(error) if error else ""
        why = f" ({reason})" if reason else ""
        kind = LostConnectionError if error and connection_failure.is_lost(error) else UnreachableError
        return kind(
            f"lost the connection to pod {self._pod}{why}",
            hint=kube_errors.create_pod_hint(self._context),
            detail=shorten(self._stderr.strip(), STDERR_KEPT, keep="end"),
            scope=self._context,
        )
