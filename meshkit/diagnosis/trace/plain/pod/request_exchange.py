"""Send one request, and record how far it gets.

Each stage writes its time and its result into the ``Attempt``: the connection, a proxy's tunnel, the TLS handshake
and the exchange in the server's protocol. The handshake records what the server sends and asks for. For HTTP, the
exchange is a GET request with HTTP/1.1, and records what the response shows about its sender. The kernel's counters
of the socket tell a lost request from a silent server.
"""

from __future__ import annotations

import re
import socket
import ssl
import struct
import time
from contextlib import ExitStack, suppress
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from typing import Any

from meshkit.base.protocols import conversations, protocol_catalog
from meshkit.base.protocols.exchange_steps import Answer, Hello, Inbox, decode
from meshkit.base.protocols.header_fields import Fields, find_value, override
from meshkit.base.protocols.http1_parser import Framing, Head, InvalidResponseError, ResponseParser, parse_status
from meshkit.base.protocols.urls import OVER_HTTP, OVER_HTTP2, OVER_UDP, SCHEMES
from meshkit.diagnosis.trace.plain.pod import held_connections, trace_messages
from meshkit.diagnosis.trace.plain.pod.held_connections import METER, create_socket, describe
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLIENT, Attempt, Request, keep_public

QUIET_S = 0.5
"""The shortest time for which a connection without a request waits for a greeting."""

CLOSING_S = 0.2

# Offsets of tcpi_unacked and tcpi_total_retrans in struct tcp_info.
UNACKNOWLEDGED = 24
RETRANSMITS = 100
TCP_INFO_BYTES = 104

REFUSALS = {"refused": trace_messages.REFUSAL, "doubtful": trace_messages.DOUBTFUL_REFUSAL}
GRPC_MARKERS = {
    trace_messages.MESH_DENIED: r"RBAC: access denied",
    trace_messages.UPSTREAM_FAILED: r"upstream connect error|no healthy upstream",
}


def send(request: Request) -> Attempt:
    """Send a request. Send it without its private headers unless TLS verifies the server's chain and name.

    Only a request that was never meant for TLS sends them in plain text.
    """
    scheme = SCHEMES[request.scheme]
    public = keep_public(request.headers)
    has_private = scheme.protocol in OVER_HTTP and len(public) < len(request.headers)
    if not has_private or not (scheme.has_tls or request.is_meant_for_tls):
        return _send_once(request)
    if not scheme.has_tls:
        why = trace_messages.NO_TLS
    elif not request.host:
        why = trace_messages.NO_NAME
    else:
        verified = _send_once(replace(request, verify=True, verify_name=True))
        if not verified.error.startswith(trace_messages.VERIFY_FAILED):
            return verified
        why = verified.error
    # Python can't continue a handshake after a failed verification, and the diagnosis needs the certificate.
    return replace(_send_once(replace(request, headers=public)), withheld=why)


def _send_once(request: Request) -> Attempt:
    """Connect, listen for a greeting, complete TLS and send the request."""
    attempt = Attempt(request.address, time=time.time())
    stalled_s = METER.read()
    kind = socket.SOCK_DGRAM if request.scheme in OVER_UDP else socket.SOCK_STREAM
    with ExitStack() as stack:
        watched = None
        try:
            connection = stack.enter_context(create_socket(request.address, kind))
            if kind == socket.SOCK_DGRAM:
                connection.connect((request.address, request.port))
                _converse(connection, request, attempt, stack)
                attempt.stage = "response"
            else:
                watched = stack.enter_context(connection.dup())  # TLS takes over the original socket
                _connect(connection, request, attempt)
                use = _use_after_pause if request.idle_s and SCHEMES[request.scheme].protocol != "http" else _use
                use(connection, request, attempt, stack)
        except (OSError, EOFError) as error:
            attempt.error = describe(error)
            attempt.unacknowledged = _read_counter(watched, UNACKNOWLEDGED) if watched else 0
    attempt.stalled_s = METER.read() - stalled_s
    return attempt


def _connect(connection: socket.socket, request: Request, attempt: Attempt) -> None:
    if request.segment_size:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, request.segment_size)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.settimeout(request.connect_timeout_s)
    began = time.monotonic()
    try:
        connection.connect((request.address, request.port))
    finally:
        own, attempt.local_port = connection.getsockname()[:2]
    attempt.connect_s = time.monotonic() - began
    attempt.syn_retransmits = _read_counter(connection, RETRANSMITS)
    connection.settimeout(request.timeout_s)
    if request.proxy_protocol:
        family = "TCP6" if ":" in own else "TCP4"
        connection.sendall(f"PROXY {family} {own} {request.address} {attempt.local_port} {request.port}\r\n".encode())
    if request.is_proxied and request.scheme == "https":
        open_tunnel(connection, request, attempt)


def _use_after_pause(connection: socket.socket, request: Request, attempt: Attempt, stack: ExitStack) -> None:
    """Pause before the first message, because a session without a login ends after it."""
    try:
        held_connections.pause_connection(connection, request.idle_s, attempt)
        if request.scheme == "tcp":
            held_connections.send_keepalives(connection)
        else:
            _use(connection, request, attempt, stack)
    finally:
        attempt.stage = "idle"


def _use(connection: socket.socket, request: Request, attempt: Attempt, stack: ExitStack) -> None:
    scheme = SCHEMES[request.scheme]
    attempt.stage = "tls" if scheme.has_tls else "response"
    time.sleep(request.hold_s)
    listen_s = request.listen_s if scheme.protocol else max(request.listen_s, QUIET_S)
    greeting = conversations.listen(connection, listen_s) if listen_s else b""
    expected = "http2" if scheme.protocol in OVER_HTTP2 else scheme.protocol
    if greeting and (scheme.has_tls or expected == "http" or protocol_catalog.recognize(greeting) != expected):
        _leave(connection, request, attempt, greeting)
        return
    connection.settimeout(request.timeout_s)
    if scheme.has_tls:
        connection = secure(connection, request=request, attempt=attempt, stack=stack)
    if scheme.protocol == "http":
        send_get(connection, request, attempt)
    elif scheme.protocol:
        _converse(connection, request, attempt, stack, greeting)


def _leave(connection: socket.socket, request: Request, attempt: Attempt, greeting: bytes) -> None:
    """Reply to a greeting that the request didn't expect. That is a failure if the request names a protocol."""
    attempt.received = len(greeting)
    attempt.protocol = protocol_catalog.recognize(greeting)
    answer = None
    try:
        _, answer = conversations.leave(connection, greeting, Hello(CLIENT), request.timeout_s)
    except (OSError, EOFError):
        if request.scheme == "tcp":
            raise
    if request.scheme != "tcp":
        attempt.error = trace_messages.NOT_HTTP if request.scheme == "http" else trace_messages.FOREIGN
    elif answer:
        _note_answer(attempt, answer, greeting)
    elif attempt.protocol == protocol_catalog.UNKNOWN and _is_closing(connection):
        attempt.marker = trace_messages.DOUBTFUL_REFUSAL
        attempt.reply = decode(greeting)


def _is_closing(connection: socket.socket) -> bool:
    try:
        conversations.listen(connection, CLOSING_S)
    except (OSError, EOFError):
        return True
    return False


def _converse(
    connection: socket.socket, request: Request, attempt: Attempt, stack: ExitStack, greeting: bytes = b""
) -> None:
    scheme = SCHEMES[request.scheme]
    hello = Hello(
        CLIENT,
        authority=request.authority,
        path=request.path,
        is_secure=scheme.has_tls,
        user=request.user,
        database=request.database,
        tls_mode=request.tls_mode,
        padding=request.padding,
        asks_role=True,
        headers=request.headers,
    )
    exchange = protocol_catalog.start(scheme.protocol, hello, Inbox(greeting))
    timeout_s = request.connect_timeout_s if request.scheme in OVER_UDP else request.timeout_s
    wrap = partial(secure, request=request, attempt=attempt, stack=stack)
    conversation = conversations.Conversation(connection, timeout_s, wrap)
    began = time.monotonic()
    try:
        answer = conversation.run(exchange)
    finally:
        attempt.received = len(greeting or conversation.received)
    attempt.response_s = time.monotonic() - began
    if attempt.tls_s and not scheme.has_tls:  # the exchange has started TLS itself
        attempt.response_s -= attempt.tls_s
    attempt.protocol = scheme.protocol
    _note_answer(attempt, answer, greeting or conversation.received)


def _note_answer(attempt: Attempt, answer: Answer, first_bytes: bytes) -> None:
    if answer.outcome == "foreign" and not answer.status:
        _note_foreign(attempt, first_bytes, trace_messages.FOREIGN)
        return
    attempt.is_answer = True
    attempt.status = answer.status
    attempt.reply = answer.text
    attempt.replica_set = answer.replica_set
    attempt.members = answer.members
    attempt.needs_login = answer.outcome == "login" or answer.status == HTTPStatus.UNAUTHORIZED
    attempt.marker = REFUSALS.get(answer.outcome, "")
    if answer.outcome == "foreign" and answer.status < HTTPStatus.INTERNAL_SERVER_ERROR:
        attempt.marker = trace_messages.NOT_GRPC
    for marker, pattern in GRPC_MARKERS.items():
        if attempt.protocol == "grpc" and re.search(pattern, answer.text):
            attempt.marker = marker


def _read_counter(connection: socket.socket, offset: int) -> int:
    with suppress(OSError, AttributeError, struct.error):  # requests through a port forward also run on macOS
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BYTES)
        return int(struct.unpack_from("I", info, offset)[0])
    return 0


# The types of a record and of its messages in TLS (RFC 8446, appendix B).
HANDSHAKE = 22
CERTIFICATE = 11
CERTIFICATE_REQUEST = 13


def secure(connection: socket.socket, *, request: Request, attempt: Attempt, stack: ExitStack) -> ssl.SSLSocket:
    """Return the connection with TLS, which ``stack`` closes."""
    scheme = SCHEMES[request.scheme]
    context = _create_context(request)
    if scheme.protocol in OVER_HTTP2:
        context.set_alpn_protocols(["h2"])
    # Python has only this private way to see a handshake's messages. Without it, the attribute has no effect.
    context._msg_callback = partial(_note_message, attempt)  # type: ignore[attr-defined]  # noqa: SLF001
    attempt.stage = "tls"
    began = time.monotonic()
    secured = stack.enter_context(context.wrap_socket(connection, server_hostname=request.host.rstrip(".") or None))
    attempt.tls_s = time.monotonic() - began
    if scheme.has_tls or request.tls_mode == "verify":  # PostgreSQL's clients accept any certificate by default
        attempt.certificate = (secured.getpeercert(binary_form=True) or b"").hex()
    attempt.stage = "response"
    return secured


def _create_context(request: Request) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = request.verify and request.verify_name
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not request.verify:
        context.verify_mode = ssl.CERT_NONE
    elif request.ca:
        context.load_verify_locations(cadata=request.ca)
    else:
        context.load_default_certs()
    return context


def _note_message(attempt: Attempt, *details: Any) -> None:
    _, direction, version, content_type, message_type, data = details
    if (direction, content_type) != ("read", HANDSHAKE):
        return
    if message_type == CERTIFICATE_REQUEST:
        attempt.asks_certificate = True
    elif message_type == CERTIFICATE:
        attempt.chain_length = _count_certificates(data, has_extensions=version == ssl.TLSVersion.TLSv1_3)


def _count_certificates(message: bytes, *, has_extensions: bool) -> int:
    """Count the entries of a Certificate message (RFC 8446, 4.4.2). Python shows the chain only since 3.13."""
    offset = 8 if has_extensions else 7  # the message's type and length, the empty context, and the list's length
    count = 0
    while offset < len(message):
        offset += 3 + int.from_bytes(message[offset : offset + 3], "big")
        if has_extensions:
            offset += 2 + int.from_bytes(message[offset : offset + 2], "big")
        count += 1
    return count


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

CERTIFICATE_PAGE = rb"(?is)^\S+ (49[56]|40[013].*(required SSL certificate|client.cert|certificate.{0,20}required))"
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


def send_get(connection: socket.socket, request: Request, attempt: Attempt) -> None:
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
    if attempt.asks_certificate and re.search(CERTIFICATE_PAGE, page):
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
        _note_foreign(attempt, data, trace_messages.NOT_HTTP)


def _note_invalid(attempt: Attempt, error: InvalidResponseError) -> None:
    attempt.error = trace_messages.INVALID_HTTP
    attempt.reply = error.text


def _note_foreign(attempt: Attempt, data: bytes, error: str) -> None:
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
