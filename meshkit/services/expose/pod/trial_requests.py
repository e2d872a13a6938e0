"""Call an imported port as an application does, for ``meshkit expose`` and ``meshkit trace``."""

from __future__ import annotations

import select
import socket
import time
from contextlib import closing, suppress
from http.client import HTTP_PORT, HTTPConnection, HTTPException, HTTPResponse
from typing import Any

from meshkit.base.pod.errors import QueryError
from meshkit.base.pod.transport import limit_responses
from meshkit.base.protocols import blocking, catalog
from meshkit.base.protocols.headers import Fields, override
from meshkit.base.protocols.steps import Hello
from meshkit.services.expose.pod import lookups
from meshkit.services.expose.pod.names import CLOSED, ERROR_HEADER, PROXY, REFUSAL, SERVICE_HEADER, TUNNEL_PORT
from meshkit.services.expose.pod.timed_calls import REQUEST_S
from meshkit.services.expose.pod.view import Import, Json

LISTEN_S = 0.5
GREETER_S = 2.0
"""The time to wait for a greeting before a second connection opens: on any port, and on the usual ports of greeters."""

HELLO = Hello(client=PROXY)
GRPC = {"content-type": "application/grpc", "te": "trailers"}
GRPC_PATH = "/grpc.health.v1.Health/Check"
EMPTY_MESSAGE = "\0" * 5


class TunnelResponse(HTTPResponse):
    """A response without a buffer, which would swallow a greeting that follows the headers."""

    def __init__(self, connection: socket.socket, *arguments: Any, **options: Any) -> None:
        super().__init__(connection, *arguments, **options)
        self.fp.close()
        self.fp = connection.makefile("rb", buffering=0)  # type: ignore[assignment]


def format_request(hostname: str, port: int, protocol: str, path: str, headers: Fields = ()) -> str:
    """Return a GET request for an encoded path, or gRPC's health check."""
    defaults = {"Host": hostname if port == HTTP_PORT else f"{hostname}:{port}", "User-Agent": PROXY}
    start = f"GET {path}"
    body = ""
    if protocol == "grpc":
        start = f"POST {GRPC_PATH}"
        body = EMPTY_MESSAGE
        defaults |= GRPC | {"Content-Length": str(len(body))}
    lines = (f"{name}: {value}" for name, value in override(defaults.items(), headers))
    return "\r\n".join((f"{start} HTTP/1.1", *lines, "", body))


def send_request(port: Import, path: str) -> Json:
    """Call an import through its Service. ``error`` is empty if the application responded.

    For TCP, ``greeting`` is the protocol of a server that has spoken first.
    """
    if not path.startswith("/"):  # a whole URL would name another host
        raise QueryError("path must start with /")
    began = time.monotonic()
    try:
        with closing(HTTPConnection(port["hostname"], port["port"], timeout=REQUEST_S)) as connection:
            connection.sock = lookups.connect(lookups.resolve(port["hostname"]), port["port"], REQUEST_S)
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if port["protocol"] == "tcp":
                return _test_connection(port, connection.sock, began)
            if port["protocol"] == "grpc":
                connection.request("POST", GRPC_PATH, EMPTY_MESSAGE, GRPC | {"User-Agent": PROXY})
            else:
                connection.request("GET", path, headers={"User-Agent": PROXY})
            limit_responses(connection, time.monotonic() + REQUEST_S)
            with connection.getresponse() as response:
                return _describe(response.status, response.getheader(ERROR_HEADER, ""), began)
    except (OSError, HTTPException, ValueError) as failure:
        return _describe(0, f"client {failure}", began)


def _test_connection(port: Import, connection: socket.socket, began: float) -> Json:
    """Wait for a greeting, which proves the whole path with one connection. Otherwise, test a tunnel."""
    if greeting := _listen(connection, GREETER_S if port["port"] in catalog.GREETING_PORTS else LISTEN_S):
        return _describe(0, "", began) | _leave(connection, greeting)
    return _test_tunnel(port, connection)


def _test_tunnel(port: Import, connection: socket.socket) -> Json:
    """Open a tunnel in addition, because only it reports whether the application accepts connections, or why not.

    If the tunnel stays open and the connection doesn't, then a proxy or a gateway has closed the connection.
    """
    began = time.monotonic()
    with closing(HTTPConnection("127.0.0.1", TUNNEL_PORT, timeout=REQUEST_S)) as tunnel:
        tunnel.response_class = TunnelResponse
        tunnel.request("CONNECT", f"{port['hostname']}:{port['port']}", headers={SERVICE_HEADER: port["key"]})
        with tunnel.sock.dup() as tunneled, tunnel.getresponse() as response:
            answer = _describe(response.status, response.getheader(ERROR_HEADER, ""), began)
            if answer["error"]:
                return answer
            wait_s = min(3 * answer["seconds"] + 0.1, REQUEST_S)  # the connection's handshakes need two round trips
            first = _listen(connection, wait_s)
            if first:
                answer |= _leave(connection, first)
            if first is None and not select.select([tunneled], [], [], 0)[0]:
                return answer
            second = _listen(tunneled, GREETER_S if first else wait_s)
            if second:
                answer |= _leave(tunneled, second)
            if second and first is None and (first := _listen(connection, GREETER_S)):
                answer |= _leave(connection, first)
            if first == b"" and second != b"":
                answer["error"] = CLOSED
            return answer


def _listen(connection: socket.socket, wait_s: float) -> bytes | None:
    """Return a greeting, no bytes if the connection ends, or None if it stays silent."""
    try:
        return blocking.listen(connection, wait_s) or None
    except (EOFError, ConnectionError):
        return b""


def _leave(connection: socket.socket, greeting: bytes) -> Json:
    """Answer a greeting. Return its protocol, and an error if the server refuses the client."""
    found = {"greeting": catalog.recognize(greeting)}
    with suppress(OSError, EOFError):
        _, answer = blocking.leave(connection, greeting, HELLO, REQUEST_S)
        if answer and answer.outcome == "refused":
            found["error"] = f"{REFUSAL}{answer.text}"
    return found


def _describe(status: int, error: str, began: float) -> Json:
    return {"status": status, "error": error, "seconds": time.monotonic() - began}
