"""Connect to a pod through a port forward, which passes NetworkPolicies and reaches ports on loopback.

The WebSocket (RFC 6455) has a channel for data and one for errors. Each message starts with its channel's number. HTTP,
and TLS for Consul's servers, run within the data channel. ``RelayError`` is the failure that callers get.
"""

from __future__ import annotations

import base64
import io
import os
import socket
import ssl
import struct
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from itertools import cycle
from typing import Any, Protocol, TypeVar, cast

from meshkit.base.model.observer_protocol import ABSENT, BROKEN, CLOSED_BY_POD, UNREACHABLE, Request
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_kubernetes import ApiClient
from meshkit.base.pod.timed_http import ServerVerification


class RelayError(ProgramError):
    """A request has no response. ``failure`` is one of the constants in ``base.model.observer``."""

    def __init__(self, failure: str, reason: str) -> None:
        super().__init__(reason)
        self.failure = failure


CONTINUATION = 0
BINARY = 2
CLOSE = 8
PING = 9
PONG = 10
FINAL = MASKED = 0x80
LONG_LENGTHS = {126: 2, 127: 8}
"""The length codes after which the real length follows, with its number of bytes."""

DATA = 0
CHUNK_BYTES = 1 << 15

T = TypeVar("T")


class Stream(Protocol):
    """A connection to a pod."""

    def send(self, data: bytes) -> None:
        """Send all bytes."""

    def receive(self) -> bytes:
        """Return the next bytes, or no bytes after the pod has closed the connection."""


class Tunnel:
    """An open port forward. Its methods raise RelayError, or TimeoutError if the pod is silent."""

    def __init__(self, connection: socket.socket, frames: io.BufferedIOBase) -> None:
        self._connection = connection
        self._frames = frames
        self._opened: set[int] = set()

    def send(self, data: bytes) -> None:
        """Send all bytes."""
        for start in range(0, len(data), CHUNK_BYTES):
            self._send_frame(BINARY, bytes([DATA]) + data[start : start + CHUNK_BYTES])

    def receive(self) -> bytes:
        """Return the next bytes, or no bytes after the pod has closed the connection."""
        for message in filter(None, self._read_messages()):
            channel = message[0]
            payload = message[1:]
            if channel not in self._opened:  # the first message has the port's number
                self._opened.add(channel)
            elif channel != DATA:
                reason = payload.decode(errors="replace")
                if CLOSED_BY_POD.search(reason):
                    break
                raise RelayError(UNREACHABLE, reason)
            elif payload:
                return payload
        return b""

    def _read_messages(self) -> Iterator[bytes]:
        message = b""
        while True:
            first, length = self._read(2)
            if length in LONG_LENGTHS:
                length = int.from_bytes(self._read(LONG_LENGTHS[length]))
            payload = self._read(length)
            opcode = first & ~FINAL
            if opcode == CLOSE:
                return
            if opcode == PING:
                self._send_frame(PONG, payload)
            elif opcode in (BINARY, CONTINUATION):
                message += payload
                if first & FINAL:
                    yield message
                    message = b""

    def _read(self, count: int) -> bytes:
        with suppress(ConnectionError, ssl.SSLError):
            data = self._frames.read(count)
            if len(data) == count:
                return data
        raise RelayError(UNREACHABLE, "the observer lost the connection to the API server")

    def _send_frame(self, opcode: int, payload: bytes) -> None:
        shortest_code = min(LONG_LENGTHS)
        if len(payload) < shortest_code:
            head = struct.pack("!BB", FINAL | opcode, MASKED | len(payload))
        else:
            head = struct.pack("!BBH", FINAL | opcode, MASKED | shortest_code, len(payload))
        mask = os.urandom(4)
        masked = bytes(byte ^ key for byte, key in zip(payload, cycle(mask)))
        with suppress(ConnectionError, ssl.SSLEOFError):  # the next read finds out why the tunnel has ended
            self._connection.sendall(head + mask + masked)


class TlsStream:
    """A verified TLS connection within another stream."""

    def __init__(self, inner: Stream, trust: ServerVerification) -> None:
        self._inner = inner
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = trust.context.wrap_bio(self._incoming, self._outgoing, server_hostname=trust.server_name)
        self._run(self._tls.do_handshake)

    def get_certificate(self) -> str:
        """Return the server's certificate in PEM."""
        return ssl.DER_cert_to_PEM_cert(self._tls.getpeercert(binary_form=True) or b"")

    def send(self, data: bytes) -> None:
        """Send all bytes."""
        self._run(partial(self._tls.write, data))

    def receive(self) -> bytes:
        """Return the next bytes, or no bytes after the pod has closed the connection."""
        return self._run(partial(self._tls.read, CHUNK_BYTES))

    def _run(self, step: Callable[[], T]) -> T:
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                pass
            finally:
                self._inner.send(self._outgoing.read())
            if data := self._inner.receive():
                self._incoming.write(data)
            else:
                self._incoming.write_eof()


class _ResponseFile(io.RawIOBase):
    """A stream in the form from which ``http.client`` reads one response."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream
        self._rest = io.BytesIO()

    def makefile(self, _mode: str) -> io.BufferedIOBase:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if count := self._rest.readinto(buffer):
            return count
        self._rest = io.BytesIO(self._stream.receive())
        return self._rest.readinto(buffer)


def get(stream: Stream, path: str, headers: dict[str, str]) -> HTTPResponse:
    """Send a GET request, and return the response after its headers."""
    lines = (f"GET {path} HTTP/1.1", "Host: 127.0.0.1", *(f"{name}: {value}" for name, value in headers.items()))
    stream.send(("\r\n".join(lines) + "\r\n\r\n").encode())
    response = HTTPResponse(cast("socket.socket", _ResponseFile(stream)))
    response.begin()
    return response


@contextmanager
def connect(api: ApiClient, request: Request) -> Iterator[Tunnel]:
    """Yield a port forward to the request's pod, or raise ProgramError."""
    path = f"/api/v1/namespaces/{request.namespace}/pods/{request.pod}/portforward?ports={request.port}"
    headers = {
        "Accept": "*/*",  # kubelets refuse application/json
        "Connection": "Upgrade",
        "Upgrade": "websocket",
        "Sec-WebSocket-Key": base64.b64encode(os.urandom(16)).decode(),
        "Sec-WebSocket-Version": "13",
        "Sec-WebSocket-Protocol": "v4.channel.k8s.io",
    }
    with closing(api.start_upgrade(path, headers)) as connection, HTTPResponse(connection) as response:
        try:
            response.begin()
        except (OSError, HTTPException) as error:
            raise RelayError(UNREACHABLE, "the port forward did not open") from error
        if response.status != HTTPStatus.SWITCHING_PROTOCOLS:
            raise RelayError(_classify(response.status), pod_http.format_reason(response.read(), token=""))
        connection.settimeout(request.timeout_s)
        yield Tunnel(connection, response.fp)


def _classify(status: int) -> str:
    if status == HTTPStatus.NOT_FOUND:
        return ABSENT
    is_about_pod = status == HTTPStatus.BAD_REQUEST or status >= HTTPStatus.INTERNAL_SERVER_ERROR
    return UNREACHABLE if is_about_pod else BROKEN
