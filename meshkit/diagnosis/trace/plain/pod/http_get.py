"""Send a GET request with HTTP/1.1, and record what the response shows about its sender."""

from __future__ import annotations

import re
import socket
import time
from contextlib import suppress
from http import HTTPStatus

from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.header_fields import Fields, find_value, override
from meshkit.base.protocols.http1_parser import Framing, Head, InvalidResponseError, ResponseParser, parse_status
from meshkit.diagnosis.trace.plain.pod import held_connections, trace_messages
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLIENT, Attempt, Request

QUIET_S = 0.5
"""How long to wait for more of a response without a length."""

DOWNLOAD_S = 2.0
"""How long to read a body that keeps arriving."""

RECEIVE_BYTES = 65_536
SEARCHED_BYTES = 65_536
"""How much of a response is compared with MARKERS and LOGIN."""

MAX_LOCATION = 2048
TLS_ALERT = b"\x15\x03"
MARKERS = {
    trace_messages.WANTS_TLS: (
        rb"(?s)^\S+ 400.*(sent to HTTPS port|request to an HTTPS server|SSL-enabled|requires TLS)"
    ),
    trace_messages.MESH_DENIED: rb"(?s)^\S+ 403.*(RBAC: access denied|l5d-proxy-error)",
    trace_messages.UPSTREAM_FAILED: rb"(?s)^\S+ 50.*(upstream connect error|no healthy upstream|l5d-proxy-error)",
}
"""Patterns for the error pages of nginx, Go, Apache, Tomcat, Envoy and Linkerd."""

LOGIN = rb"(?is)^\S+ (40[17]|40[03].*(authenticat|anonymous|credential|missing.{0,20}(token|key)|AccessDenied|log.?in))"
"""A request for a login. Kubernetes, S3, Vault, Jenkins and others send it with status 403."""

CERTIFICATE = rb"(?is)^\S+ (49[56]|40[013].*(required SSL certificate|client.cert|certificate.{0,20}required))"
"""The page of a server that completes the TLS handshake without a client certificate, and then refuses requests."""
RELAYED = ("x-envoy-upstream-service-time", "x-kong-upstream-latency")

HARMLESS_ERRORS: dict[Framing, tuple[type[OSError], ...]] = {
    "length": (),
    "chunks": (TimeoutError,),
    "close": (OSError,),
}
"""The errors that end the download of a body without failing the request."""


class _Response:
    """A response that arrives on a blocking socket. Reading raises OSError, EOFError or InvalidResponseError."""

    def __init__(self, connection: socket.socket) -> None:
        self.start = b""
        """The first bytes from the server, which show its protocol."""
        self.body = bytearray()
        """The first bytes of the body."""
        self.length = 0
        """The number of bytes of the body that have arrived."""
        self._connection = connection
        self._parser = ResponseParser()

    def read_head(self, *, may_switch: bool = False) -> Head:
        """Return the head, which must arrive within the socket's timeout."""
        until = time.monotonic() + (self._connection.gettimeout() or 0)
        while (head := self._parser.read_head(may_switch=may_switch)) is None:
            if time.monotonic() > until:
                raise TimeoutError
            self._receive()
        return head

    def read_body(self, max_bytes: int) -> None:
        """Read the body, or its start. A body without a length may be an endless stream, so it may pause."""
        parser = self._parser
        until = time.monotonic() + DOWNLOAD_S
        self._parse_body()
        if parser.framing != "length":
            self._connection.settimeout(QUIET_S)
        with suppress(*HARMLESS_ERRORS[parser.framing]):
            while not parser.has_ended and self.length < max_bytes and time.monotonic() < until:
                self._receive()
                self._parse_body()

    def _receive(self) -> None:
        data = self._connection.recv(RECEIVE_BYTES)
        self.start += data[: SEARCHED_BYTES - len(self.start)]
        self._parser.add_received(data)

    def _parse_body(self) -> None:
        while part := self._parser.read_body():
            self.length += len(part)
            self.body += part[: SEARCHED_BYTES - len(self.body)]


def open_tunnel(connection: socket.socket, request: Request, attempt: Attempt) -> None:
    """Ask an HTTP proxy for a connection to the destination. Raise OSError if the proxy refuses."""
    attempt.stage = "tunnel"
    target = request.authority if re.search(r":\d+$", request.authority) else f"{request.authority}:443"
    connection.sendall(_format_head(f"CONNECT {target}", {"Host": target, **_get_login(request)}))
    try:
        status = _Response(connection).read_head().status
    except InvalidResponseError:
        status = 0
    if status != HTTPStatus.OK:
        attempt.status = status
        raise OSError(f"status {status}")


def get(connection: socket.socket, request: Request, attempt: Attempt) -> None:
    """Send the request, and a second one after ``idle_s``. Clients notice if the connection ends meanwhile."""
    _get_once(connection, request, attempt)
    if attempt.error or not request.idle_s:
        return
    if attempt.status == HTTPStatus.SWITCHING_PROTOCOLS:
        attempt.stage = "idle"
        held_connections.pause_connection(connection, request.idle_s, attempt)
        held_connections.send_keepalives(connection)
        return
    connection.settimeout(request.idle_s)
    began = time.monotonic()
    try:
        if not connection.recv(1) and (waited_s := time.monotonic() - began) > QUIET_S:
            attempt.idle_limit_s = waited_s
    except TimeoutError:
        attempt.stage = "idle"
        _get_once(connection, request, Attempt(request.address))
    except OSError:
        return


def _get_once(connection: socket.socket, request: Request, attempt: Attempt) -> None:
    began = time.monotonic()
    connection.settimeout(request.timeout_s)
    connection.sendall(_format_get(request))
    response = _Response(connection)
    try:
        head = response.read_head(may_switch=bool(find_value(request.headers, "upgrade")))
    except InvalidResponseError as error:
        attempt.response_s = time.monotonic() - began
        _note_invalid_head(attempt, response.start, error)
        return
    attempt.response_s = time.monotonic() - began
    _note_head(attempt, head)
    try:
        response.read_body(request.max_bytes)
    except InvalidResponseError as error:
        _note_invalid(attempt, error)
        return
    finally:
        attempt.received = response.length
    page = head.raw + b"\r\n\r\n" + response.body
    _note_page(attempt, request, page[:SEARCHED_BYTES])


def _note_status(attempt: Attempt, status: int) -> None:
    attempt.stage = "body"
    attempt.protocol = "http"
    attempt.is_answer = True
    attempt.status = status


def _note_head(attempt: Attempt, head: Head) -> None:
    _note_status(attempt, head.status)
    attempt.head_bytes = len(head.raw)
    attempt.is_relayed = any(head.headers.get(name) for name in RELAYED)
    attempt.sets_cookie = bool(head.headers.get("set-cookie"))
    attempt.is_from_nginx = head.headers.get("server", "").startswith(("nginx", "openresty"))
    if limit := re.search(r"timeout=([0-9]{1,6})", head.headers.get("keep-alive", "")):
        attempt.idle_limit_s = float(limit[1])
    if HTTPStatus.MOVED_PERMANENTLY <= head.status < HTTPStatus.BAD_REQUEST:
        location = head.headers.get("location", "")
        attempt.location = location if len(location) <= MAX_LOCATION else ""


def _note_page(attempt: Attempt, request: Request, page: bytes) -> None:
    """Record the meaning of a well-known response. ``page`` has the head and the start of the body."""
    attempt.needs_login = bool(re.search(LOGIN, page))
    attempt.marker = next((marker for marker, pattern in MARKERS.items() if re.search(pattern, page)), "")
    if attempt.asks_certificate and re.search(CERTIFICATE, page):
        attempt.marker = trace_messages.WANTS_CERTIFICATE
    authority = find_value(request.headers, "host") or request.authority
    if attempt.location in (f"{request.scheme}://{authority}{request.path}", request.path) and not attempt.sets_cookie:
        attempt.marker = trace_messages.LOOP


def _note_invalid_head(attempt: Attempt, data: bytes, error: InvalidResponseError) -> None:
    """Record another protocol, unless a status line shows that the server speaks HTTP."""
    attempt.received = len(data)
    if status := parse_status(data):
        _note_status(attempt, status)
        _note_invalid(attempt, error)
    else:
        note_foreign(attempt, data, trace_messages.NOT_HTTP)


def _note_invalid(attempt: Attempt, error: InvalidResponseError) -> None:
    attempt.error = trace_messages.INVALID_HTTP
    attempt.reply = error.text


def note_foreign(attempt: Attempt, data: bytes, error: str) -> None:
    """Record a response in another protocol than that of the request."""
    protocol = protocol_catalog.recognize(data)
    attempt.error = error
    attempt.protocol = "" if protocol == protocol_catalog.UNKNOWN else protocol
    attempt.marker = trace_messages.WANTS_TLS if data.startswith(TLS_ALERT) else ""


def _get_login(request: Request) -> dict[str, str]:
    return {"Proxy-Authorization": f"Basic {request.proxy_login}"} if request.proxy_login else {}


def _get_url(request: Request) -> str:
    return f"{request.scheme}://{request.authority}{request.path}"


def _format_get(request: Request) -> bytes:
    target = request.path
    fields = {
        "Host": "" if request.is_bare else request.authority,
        "X-Forwarded-Proto": request.forwarded_scheme,
        "X-Padding": "x" * request.padding,
    }
    if request.is_proxied and request.scheme == "http":
        target = _get_url(request)
        fields |= _get_login(request)
    return _format_head(f"GET {target}", fields, () if request.is_bare else request.headers)


def _format_head(start: str, fields: dict[str, str], given: Fields = ()) -> bytes:
    """Return a request without the fields that are empty."""
    fields = {**fields, "User-Agent": CLIENT, "Accept": "*/*"}
    lines = [f"{name}: {value}" for name, value in override(fields.items(), given)]
    return "\r\n".join((f"{start} HTTP/1.1", *lines, "", "")).encode()
