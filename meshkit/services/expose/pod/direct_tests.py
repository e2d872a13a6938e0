"""Test one port from a proxy's pod, for ``meshkit expose`` and ``meshkit trace``.

The page ``/request`` calls an imported port as an application does. On a TCP port, a greeting proves the whole path.
Otherwise, the test also opens a tunnel, because only that reports why a connection fails.

The page ``/pods`` tests the addresses of one port, and returns the results by ``HOST:PORT``. Its parameters are the
port's ``key``, the addresses as ``to``, and the ``test``. Users who may only diagnose can read this page. So it takes
no address, method or header, and returns no response body.
"""

from __future__ import annotations

import re
import select
import socket
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTP_PORT, HTTPConnection, HTTPException, HTTPResponse
from typing import Any

from meshkit.base.pod.log import QueryError, StatusError
from meshkit.base.pod.pod_server import Page, create_json_page, create_text_page
from meshkit.base.pod.timed_http import limit_responses
from meshkit.base.protocols import conversations, protocol_catalog
from meshkit.base.protocols.exchange_steps import Hello
from meshkit.base.protocols.header_fields import Fields, override
from meshkit.services.expose.pod import timed_calls
from meshkit.services.expose.pod.proxy_names import (
    CLOSED,
    DRAINED,
    ERROR_HEADER,
    PROXY,
    REFUSAL,
    SERVICE_HEADER,
    TUNNEL_PORT,
)
from meshkit.services.expose.pod.proxy_view import Export, Import, Json, View
from meshkit.services.expose.pod.timed_calls import REQUEST_S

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
            connection.sock = timed_calls.connect_to_any(timed_calls.resolve(port["hostname"]), port["port"], REQUEST_S)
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
    if greeting := _listen(connection, GREETER_S if port["port"] in protocol_catalog.GREETING_PORTS else LISTEN_S):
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
        return conversations.listen(connection, wait_s) or None
    except (EOFError, ConnectionError):
        return b""


def _leave(connection: socket.socket, greeting: bytes) -> Json:
    """Answer a greeting. Return its protocol, and an error if the server refuses the client."""
    found = {"greeting": protocol_catalog.recognize(greeting)}
    with suppress(OSError, EOFError):
        _, answer = conversations.leave(connection, greeting, HELLO, REQUEST_S)
        if answer and answer.outcome == "refused":
            found["error"] = f"{REFUSAL}{answer.text}"
    return found


def _describe(status: int, error: str, began: float) -> Json:
    return {"status": status, "error": error, "seconds": time.monotonic() - began}


PAGE = "/pods"

PODS = "pods"
IMPORT = "import"
ENTRANCES = "entrances"
"""The values of ``to``: a served port's pods, a called port's name, or the Service's and the proxies' addresses."""

CONNECT = "connect"
CALL = "call"
"""The values of ``test``: a connection, or a request for ``path``. On TCP ports, a call waits for a greeting."""

UNKNOWN_PORT = HTTPStatus.CONFLICT
"""Status 404 means that a proxy lacks the whole page."""

MAX_ADDRESSES = 10
MAX_PAGES = 16
QUEUE_S = 2.0
"""How many pages run at the same time, and how long another one waits."""

HTTP_LISTEN_S = 0.05
"""The wait for a greeting on a port whose server should send none."""

PATH = re.compile(r"/[!-~]*")
"""A space or a line break would let a path add headers or a second request."""

Query = Mapping[str, str]


class DirectTester:
    """The handler of the page."""

    def __init__(self, get_view: Callable[[], View]) -> None:
        self._get_view = get_view
        self._pages = threading.BoundedSemaphore(MAX_PAGES)

    def __call__(self, query: Query) -> Page:
        """Run the tests, or return the reason for a refusal as text."""
        if not self._pages.acquire(timeout=QUEUE_S):
            return create_text_page("too many other tests are in progress", HTTPStatus.TOO_MANY_REQUESTS)
        try:
            return create_json_page(_run(self._get_view(), query))
        except StatusError as error:
            return create_text_page(str(error), error.status)
        finally:
            self._pages.release()


def list_addresses(view: View, export: Export) -> list[str]:
    """Return the first ready addresses of a served port as ``HOST:PORT``."""
    found = [(export["host"], export["port"])] if export["host"] else view.find_endpoints(export)
    return [f"{host}:{port}" for host, port in found[:MAX_ADDRESSES]]


def _run(view: View, query: Query) -> Json:
    to = query.get("to", PODS)
    for export in view.exports:
        if export["key"] == query.get("key") and to == PODS:
            return _test_export(view, export, query)
    for port in view.imports:
        if port["key"] == query.get("key") and to in (IMPORT, ENTRANCES):
            addresses = [f"{port['hostname']}:{port['port']}"] if to == IMPORT else _list_entrances(view, port)
            return _test_each(_choose_test(port, port["hostname"], query), addresses)
    raise StatusError("the proxy's configuration lacks this port", UNKNOWN_PORT)


def _list_entrances(view: View, port: Import) -> list[str]:
    found = [f"{host}:{port['listen']}" for host, _ in view.find_proxies()]
    if cluster_ip := view.services.get(port["service"], {}).get("clusterIP"):
        found.append(f"{cluster_ip}:{port['port']}")
    return found


def _test_export(view: View, export: Export, query: Query) -> Json:
    addresses = list_addresses(view, export)
    if query.get("test") == CALL and (refusal := _find_refusal(view, export)):
        raise StatusError(refusal, HTTPStatus.FORBIDDEN)
    return _test_each(_choose_test(export, export.get("hostname", export["name"]), query), addresses)


def _find_refusal(view: View, export: Export) -> str:
    """Return why the pods must get no direct request, or an empty string."""
    if export["jwt"]:
        return "a direct request would bypass the check of JWTs"
    if view.get_state(export) == DRAINED:
        return "a direct request would bypass a drain"
    if not any(map(view.is_allowed, export["callers"])):
        return "a direct request would bypass the intentions"
    if export["protocol"] not in ("http", "tcp"):
        return "the pods of this port expect HTTP/2"
    return ""


def _choose_test(port: Import | Export, hostname: str, query: Query) -> Callable[[str], Json]:
    test = query.get("test", CONNECT)
    is_tcp = port["protocol"] == "tcp"
    if test == CONNECT:
        return partial(timed_calls.connect, listen_s=timed_calls.LISTEN_S if is_tcp else HTTP_LISTEN_S)
    if test != CALL or query.get("to") == ENTRANCES:
        raise StatusError("these addresses have no such test", HTTPStatus.BAD_REQUEST)
    if is_tcp:
        return timed_calls.connect
    path = query.get("path", "/")
    if not PATH.fullmatch(path):
        raise StatusError("path must start with / and be percent-encoded", HTTPStatus.BAD_REQUEST)
    return partial(timed_calls.send, format_request(hostname, port["port"], port["protocol"], path).encode())


def _test_each(test: Callable[[str], Json], addresses: Sequence[str]) -> Json:
    with ThreadPoolExecutor(MAX_ADDRESSES) as pool:
        return dict(zip(addresses, pool.map(test, addresses), strict=True))
