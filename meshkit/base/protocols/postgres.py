"""Start a PostgreSQL session, and leave when the server asks for a password, as libpq does.

https://www.postgresql.org/docs/current/protocol-flow.html describes the messages.
"""

from __future__ import annotations

import struct
from collections.abc import Generator
from contextlib import suppress

from meshkit.base.protocols.exchange_steps import (
    MAX_BYTES,
    Answer,
    Exchange,
    Hello,
    Inbox,
    Send,
    StartTls,
    Step,
    decode,
)

TLS_REQUEST = struct.pack("!II", 8, 80_877_103)
VERSION = 3 << 16
TERMINATE = b"X\0\0\0\4"
AUTHENTICATED = bytes(4)
LENGTH = 4
MAX_MESSAGES = 100

KINDS_BEFORE_LOGIN = (b"E", b"R", b"N", b"v")
"""ErrorResponse, Authentication, NoticeResponse and NegotiateProtocolVersion."""

KINDS_AFTER_LOGIN = (b"E", b"S", b"K", b"N", b"Z")
"""ErrorResponse, ParameterStatus, BackendKeyData, NoticeResponse and ReadyForQuery."""

INVALID_AUTHORIZATION = b"28000"
UNKNOWN_DATABASE = b"3D000"
PROTOCOL_VIOLATION = b"08P01"
"""PgBouncer uses this code for all errors, also for an unknown user or database."""


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Ask for TLS, send the startup message, and read until the server asks for a login or is ready."""
    if hello.tls_mode != "disable" and (answer := (yield from _ask_for_tls(hello, inbox))):
        return answer
    if not inbox.data:
        yield Send(_create_startup(hello))
    is_trusted = False
    for _ in range(MAX_MESSAGES):
        kind, length = struct.unpack("!cI", (yield from inbox.take(1 + LENGTH)))
        expected = KINDS_AFTER_LOGIN if is_trusted else KINDS_BEFORE_LOGIN
        if kind not in expected or not LENGTH <= length <= MAX_BYTES:
            break
        body = yield from inbox.take(length - LENGTH)
        if kind == b"E":
            return _evaluate_error(hello, body, is_trusted=is_trusted)
        if kind == b"R" and body != AUTHENTICATED:
            return Answer("login")
        if kind == b"R":
            is_trusted = True
        if kind == b"Z":
            with suppress(OSError):
                yield Send(TERMINATE)
            return Answer("served")
    return Answer("foreign")


def _ask_for_tls(hello: Hello, inbox: Inbox) -> Generator[Step, bytes, Answer | None]:
    """Return an answer only if the exchange can't continue. An error stays in the inbox."""
    yield Send(TLS_REQUEST)
    choice = (yield from inbox.peek(1))[:1]
    if choice == b"E":
        return None
    if (yield from inbox.take(len(inbox.data))) not in (b"S", b"N"):
        return Answer("foreign")
    if choice == b"S":
        yield StartTls()
    elif hello.tls_mode != "prefer":
        return Answer("refused", "the server doesn't support TLS, which sslmode requires")
    return None


def _create_startup(hello: Hello) -> bytes:
    user = hello.user or hello.client
    words = ("user", user, "database", hello.database or user, "application_name", hello.client, "")
    body = "".join(f"{word}\0" for word in words).encode()
    return struct.pack("!II", 2 * LENGTH + len(body), VERSION) + body


def _evaluate_error(hello: Hello, body: bytes, *, is_trusted: bool) -> Answer:
    """Return a refusal, unless the error can be about the made-up user or database."""
    fields = {each[:1]: each[1:] for each in body.split(b"\0")}
    code = fields.get(b"C", b"")
    text = f"{decode(fields.get(b'S', b'ERROR'))}: {decode(fields.get(b'M', b''))}"
    is_about_names = code in (INVALID_AUTHORIZATION, UNKNOWN_DATABASE, PROTOCOL_VIOLATION)
    if not is_about_names or (hello.user and hello.database):
        return Answer("refused", text)
    if not is_trusted:
        return Answer("doubtful", text)
    is_named = hello.database if code == UNKNOWN_DATABASE else hello.user
    return Answer("refused", text) if is_named else Answer("login")
