"""Ask a server to continue with TLS: SMTP (RFC 3207), IMAP (RFC 9051, 6.2.1) and PostgreSQL (SSLRequest).

Each function gets an inbox of its own, so that no bytes from before the handshake count as a later reply.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import NamedTuple

from meshkit.base.protocols import postgres, smtp
from meshkit.base.protocols.exchange_steps import Answer, Exchange, Inbox, Send, Step, decode
from meshkit.probes.reasons import ProbeFailed, format_one_line

MAX_LINES = 100
READY = Answer("served")


def _ask_smtp(inbox: Inbox) -> Exchange:
    if not smtp.GREETING.match((yield from inbox.peek(len(b"220 ")))):
        raise ProbeFailed("wrong_protocol", "the target does not speak SMTP")
    yield from _read_smtp_reply(inbox, b"220", "server_error")
    yield Send(b"EHLO meshkit-probe.invalid\r\n")
    if b"STARTTLS" not in (yield from _read_smtp_reply(inbox, b"250", "server_error")):
        yield Send(UPGRADES["smtp"].farewell)
        raise ProbeFailed("tls_missing", "the server does not offer STARTTLS")
    yield Send(b"STARTTLS\r\n")
    yield from _read_smtp_reply(inbox, b"220", "tls_missing")
    return READY


def _read_smtp_reply(inbox: Inbox, code: bytes, reason: str) -> Generator[Step, bytes, list[bytes]]:
    """Return the texts of a reply's lines in uppercase. Fail with ``reason`` if the reply has another code."""
    lines = yield from _read_lines(inbox, lambda line: line[3:4] != b"-")
    _require_start(lines[-1], code, reason)
    return [line[4:].strip().upper() for line in lines]


def _ask_imap(inbox: Inbox) -> Exchange:
    if not (yield from inbox.peek(len(b"* "))).startswith(b"* "):
        raise ProbeFailed("wrong_protocol", "the target does not speak IMAP")
    _require_start((yield from inbox.take_line()), b"* OK", "server_error")
    yield Send(b"tls STARTTLS\r\n")
    lines = yield from _read_lines(inbox, lambda line: not line.startswith(b"* "))
    _require_start(lines[-1].removeprefix(b"tls "), b"OK", "tls_missing")
    return READY


def _ask_postgres(inbox: Inbox) -> Exchange:
    yield Send(postgres.TLS_REQUEST)
    choice = yield from inbox.peek(1)
    if choice == b"N":
        raise ProbeFailed("tls_missing", "the server does not support TLS")
    if choice.startswith(b"E"):
        raise ProbeFailed("server_error", "the server answered the request for TLS with an error")
    if choice != b"S":
        raise ProbeFailed("wrong_protocol", "the target does not speak PostgreSQL")
    return READY


def _read_lines(inbox: Inbox, is_last: Callable[[bytes], bool]) -> Generator[Step, bytes, list[bytes]]:
    lines = []
    for _ in range(MAX_LINES):
        lines.append((yield from inbox.take_line()))
        if is_last(lines[-1]):
            return lines
    raise ProbeFailed("reply_unexpected", f"the reply has more than {MAX_LINES} lines")


def _require_start(line: bytes, start: bytes, reason: str) -> None:
    if not line.upper().startswith(start):
        raise ProbeFailed(reason, format_one_line(decode(line)))


class Upgrade(NamedTuple):
    """The exchange before the handshake, and the command that ends a session."""

    ask: Callable[[Inbox], Exchange]
    farewell: bytes = b""


UPGRADES = {
    "smtp": Upgrade(_ask_smtp, b"QUIT\r\n"),
    "imap": Upgrade(_ask_imap, b"end LOGOUT\r\n"),
    "postgres": Upgrade(_ask_postgres),
}
