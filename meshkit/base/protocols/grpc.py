"""Call the gRPC health check (grpc.health.v1.Health/Check) over HTTP/2.

Its two messages have one field each, so this module encodes them without a library.
"""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from urllib.parse import unquote

from meshkit.base.protocols import http2
from meshkit.base.protocols.exchange_steps import MAX_BYTES, Answer, Exchange, Hello, Inbox, Outcome, decode
from meshkit.base.protocols.urls import HEALTH_CHECK

FIELDS = (("te", "trailers"), ("content-type", "application/grpc"))
PREFIX = 5

# Protobuf tags of the string service in the request, and of the enum status in the response.
SERVICE_FIELD = 0x0A
STATUS_FIELD = 0x08

STATES = {0: "UNKNOWN", 1: "SERVING", 2: "NOT_SERVING", 3: "SERVICE_UNKNOWN"}
CODES = (
    *("OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS"),
    *("PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE", "UNIMPLEMENTED"),
    *("INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"),
)
OUTCOMES: dict[str, Outcome] = {
    "UNIMPLEMENTED": "served",
    "UNAUTHENTICATED": "login",
    "UNAVAILABLE": "refused",
    "RESOURCE_EXHAUSTED": "refused",
    "DEADLINE_EXCEEDED": "refused",
}
"""A server needn't have a health check. Other errors can come from code that checks the missing credentials."""


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Call the method in ``hello.path`` with an empty message. Without a path, check the whole server's health."""
    body = bytearray()
    path = HEALTH_CHECK if hello.path == "/" else hello.path
    call = http2.Call(http2.create_fields(hello, "POST", path, FIELDS), encode_request(""), body.extend)
    try:
        yield from http2.run(call, inbox, lambda: len(body) > MAX_BYTES)
    except http2.CallError as error:
        return http2.describe_error(error)
    try:
        code, message = parse_trailers(dict(call.trailers or call.headers))
    except ValueError:
        return Answer("login" if call.status == HTTPStatus.UNAUTHORIZED else "foreign", status=call.status)
    if code != "OK":
        return Answer(OUTCOMES.get(code, "doubtful"), decode(f"{code} {message}".encode(errors="replace")))
    try:
        state = parse_state(bytes(body))
    except ValueError:
        return Answer("served", code)  # a server that answers all methods
    return Answer("refused" if state == "NOT_SERVING" else "served", state)


def encode_request(service: str) -> bytes:
    """Return a length-prefixed HealthCheckRequest."""
    name = service.encode()
    message = bytes([SERVICE_FIELD]) + _encode_number(len(name)) + name if name else b""
    return b"\0" + len(message).to_bytes(4, "big") + message


def parse_trailers(trailers: Mapping[str, str]) -> tuple[str, str]:
    """Return the name of a call's status, and its message. Raise ValueError if the call has no status."""
    text = trailers.get("grpc-status", "")
    if not (text.isascii() and text.isdigit() and len(text) <= 3):  # noqa: PLR2004, far more than the highest code
        raise ValueError("the response has no valid grpc-status")
    code = int(text)
    return CODES[code] if code < len(CODES) else str(code), unquote(trailers.get("grpc-message", ""))


def parse_state(body: bytes) -> str:
    """Return the name of the status in a HealthCheckResponse. Raise ValueError for another message."""
    message = body[PREFIX:]
    if len(body) < PREFIX or body[0] or int.from_bytes(body[1:PREFIX], "big") != len(message):
        raise ValueError("the response is not one complete gRPC message")
    if not message:
        return STATES[0]
    if len(message) != 2 or message[0] != STATUS_FIELD or message[1] & 0x80:  # noqa: PLR2004, a key and a small number
        raise ValueError("the response is not a HealthCheckResponse")
    return STATES.get(message[1], str(message[1]))


def _encode_number(number: int) -> bytes:
    parts = bytearray()
    while number > 0x7F:  # noqa: PLR2004, seven bits an octet
        parts.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*parts, number])
