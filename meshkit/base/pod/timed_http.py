"""Give ``http.client`` one deadline for all steps of a request.

Its own timeout applies to single reads, so a slow server could block a thread forever.
"""

from __future__ import annotations

import base64
import io
import socket
import ssl
from contextlib import suppress
from functools import partial
from http.client import HTTP_PORT, HTTPS_PORT, HTTPConnection, HTTPResponse
from time import monotonic
from typing import Any, NamedTuple
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

MIN_CONNECT_S = 2.0
"""The addresses of a host share the remaining time, but each gets at least this much, as in Go's ``net.Dialer``."""

LATE_READS = 16
LATE_READ_S = 0.001
"""The reads after the deadline, and their timeout. A throttled pod can be late for a response that arrived in time."""


class ServerVerification(NamedTuple):
    """The TLS context for a server, and the name in the server's certificate if it differs from the host."""

    context: ssl.SSLContext
    server_name: str = ""


class Transport(HTTPConnection):
    """An HTTP or HTTPS connection, optionally through a proxy's tunnel. Call ``set_deadline`` before each request."""

    def __init__(self, server: SplitResult, trust: ServerVerification | None, proxy: str) -> None:
        self._trust = None
        if server.scheme == "https":
            self._trust = trust or ServerVerification(ssl.create_default_context())
            self.default_port = HTTPS_PORT
        self._server_host = server.hostname or ""
        port = server.port or self.default_port
        if proxy:
            via = urlsplit(proxy if "://" in proxy else f"http://{proxy}")
            super().__init__(via.hostname or "", via.port or HTTP_PORT)
            self.set_tunnel(self._server_host, port, _create_proxy_headers(via))
        else:
            super().__init__(self._server_host, port)
        self._create_connection = self._open_socket  # replaces socket.create_connection in the base class
        self._deadline = 0.0

    def set_deadline(self, timeout_s: float) -> None:
        """Make all steps raise TimeoutError after this time. Only the resolver's own limits end a DNS lookup."""
        self._deadline = monotonic() + timeout_s
        limit_responses(self, self._deadline)

    def connect(self) -> None:
        """Connect, and verify the server."""
        super().connect()
        if self._trust:
            self.sock.settimeout(self._get_remaining_s())
            name = self._trust.server_name or self._server_host
            self.sock = self._trust.context.wrap_socket(self.sock, server_hostname=name)

    def send(self, data: Any) -> None:
        """Send bytes. With TLS, ``sendall`` would start its timeout again for each record."""
        if self.sock is None:
            self.connect()
        rest = memoryview(data)
        while rest:
            self.sock.settimeout(self._get_remaining_s())
            rest = rest[self.sock.send(rest) :]

    def _open_socket(self, *_: object) -> socket.socket:
        hosts = [str(address[0]) for *_, address in socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)]
        for host in hosts[:-1]:
            remaining_s = self._get_remaining_s()
            share_s = max(remaining_s / len(hosts), MIN_CONNECT_S)
            with suppress(OSError):
                return socket.create_connection((host, self.port), min(share_s, remaining_s))
        return socket.create_connection((hosts[-1], self.port), self._get_remaining_s())

    def _get_remaining_s(self) -> float:
        remaining_s = self._deadline - monotonic()
        if remaining_s <= 0:
            raise TimeoutError("timed out")
        return remaining_s


def limit_responses(connection: HTTPConnection, deadline: float) -> None:
    """Make a connection's next responses raise TimeoutError at a time of the monotonic clock."""
    connection.response_class = partial(TimedResponse, deadline=deadline)  # type: ignore[assignment]


class TimedResponse(HTTPResponse):
    """A response whose headers and body must arrive before a deadline, also after ``Connection: close``."""

    def __init__(self, sock: socket.socket, *, deadline: float, method: str | None = None) -> None:
        super().__init__(sock, method=method)
        self.fp.close()
        self.fp = io.BufferedReader(_TimedReader(sock, deadline))


class _TimedReader(io.RawIOBase):
    def __init__(self, sock: socket.socket, deadline: float) -> None:
        self._socket = sock
        self._file = sock.makefile("rb", buffering=0)  # keeps the socket open
        self._deadline = deadline
        self._late_reads = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        remaining_s = self._deadline - monotonic()
        if remaining_s <= 0:
            self._late_reads += 1
        if self._late_reads > LATE_READS:
            raise TimeoutError("timed out")
        self._socket.settimeout(max(remaining_s, LATE_READ_S))
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()


def _create_proxy_headers(proxy: SplitResult) -> dict[str, str]:
    if not proxy.username:
        return {}
    login = unquote_to_bytes(f"{proxy.username}:{proxy.password or ''}")
    return {"Proxy-Authorization": f"Basic {base64.b64encode(login).decode()}"}
