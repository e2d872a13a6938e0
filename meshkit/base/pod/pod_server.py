"""Serve pages over HTTP. Each request runs in its own thread."""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import TCPServer
from time import monotonic
from typing import Any, NamedTuple
from urllib.parse import parse_qs, urlsplit

from meshkit.base.pod import prometheus
from meshkit.base.pod.log import ProgramError, QueryError, log_bug

# Maximum number of open connections, because each needs a thread, and maximum seconds for a request. Sending the
# results of 30 days can take minutes.
MAX_CONNECTIONS = 64
MAX_REQUEST_S = 300.0

LOOPBACK = ("127.0.0.1", "::ffff:127.0.0.1", "::1")


class Page(NamedTuple):
    """A response. Its parts are sent as soon as they are ready."""

    status: int
    kind: str
    parts: Iterator[bytes]


Handler = Callable[[Mapping[str, str]], Page]
"""A function that creates a page from the query parameters. It may raise QueryError."""


class Server(ThreadingHTTPServer):
    """An HTTP server with one handler per path. Only port forwards and the pod itself can read ``local_pages``."""

    daemon_threads = True
    request_queue_size = 64
    limits_connections = True

    def __init__(
        self, address: tuple[str, int], pages: Mapping[str, Handler], handler: type[RequestHandler] | None = None
    ) -> None:
        self.pages = pages
        self.local_pages: Mapping[str, Handler] = {}
        self._began: dict[Any, float] = {}
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, handler or RequestHandler)

    def server_bind(self) -> None:
        """Bind the socket. Accept IPv4 on IPv6 sockets too, and don't look up the machine's name."""
        if self.address_family == socket.AF_INET6:
            self.socket.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        TCPServer.server_bind(self)

    def verify_request(self, request: Any, client_address: Any) -> bool:  # noqa: ARG002, socketserver passes it
        """Return whether the server accepts another connection."""
        if self.limits_connections and len(self._began) >= MAX_CONNECTIONS:
            return False
        self._began[request] = monotonic()
        return True

    def shutdown_request(self, request: Any) -> None:
        """Close a connection, and make room for a new connection."""
        self._began.pop(request, None)
        super().shutdown_request(request)

    def service_actions(self) -> None:
        """End connections that take too long. The server calls this twice a second."""
        for request, began in list(self._began.items()):
            if monotonic() - began > MAX_REQUEST_S:
                with suppress(OSError):
                    request.shutdown(socket.SHUT_RDWR)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log the stack of a bug. Ignore lost connections."""
        del request, client_address
        error = sys.exception()
        if error and not isinstance(error, OSError):
            log_bug("request", error)


class RequestHandler(BaseHTTPRequestHandler):
    """Handles GET requests for the server's pages."""

    server: Server
    timeout = 5.0
    server_version = "meshkit"
    sys_version = ""
    protocol_version = "HTTP/1.0"  # closes each connection after the response, because open connections block threads

    def do_GET(self) -> None:
        """Send the page for the requested path, or an HTTP error."""
        where = urlsplit(self.path)
        handler = self.server.pages.get(where.path)
        if handler is None and self.client_address[0] in LOOPBACK:
            handler = self.server.local_pages.get(where.path)
        if handler is None:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        query = {name: values[-1] for name, values in parse_qs(where.query).items()}
        try:
            page = handler(query)
        except QueryError as error:
            self.send_error(HTTPStatus.BAD_REQUEST, explain=str(error))
            return
        self._send_page(page)

    def _send_page(self, page: Page) -> None:
        """Send a page, in chunks if the client supports them.

        Without chunks, clients wait for the end of the connection, which containerd's port forwards delay by a second.
        """
        is_chunked = self.request_version == "HTTP/1.1"
        if is_chunked:
            self.protocol_version = self.request_version
        self.send_response(page.status)
        self.send_header("Content-Type", page.kind)
        self.send_header("Connection", "close")
        if is_chunked:
            self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        for part in filter(None, page.parts):
            self.wfile.write(b"%x\r\n%b\r\n" % (len(part), part) if is_chunked else part)
        if is_chunked:
            self.wfile.write(b"0\r\n\r\n")

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002, the name is http.server's
        """Disable the log of requests."""


def create_server(address: str, port: int, pages: Mapping[str, Handler]) -> Server:
    """Create a server on an address (default: all IPv4 and IPv6 addresses). Raise ProgramError if that fails."""
    if not address:
        address = "::" if socket.has_dualstack_ipv6() else "0.0.0.0"  # noqa: S104
    try:
        return Server((address, port), pages)
    except OSError as error:
        raise ProgramError(f"can't listen on port {port}: {error.strerror}") from error


def create_text_page(text: str, status: int = HTTPStatus.OK) -> Page:
    """Return a page with plain text, in the content type of Prometheus."""
    return Page(status, prometheus.CONTENT_TYPE, iter([text.encode()]))


def create_json_page(value: Any, status: int = HTTPStatus.OK) -> Page:
    """Return a page that contains a value as JSON."""
    return Page(status, "application/json", iter([json.dumps(value).encode() + b"\n"]))
