"""Send PING to Redis or Valkey (https://redis.io/docs/latest/develop/reference/protocol-spec/)."""

from __future__ import annotations

import re
from collections.abc import Generator
from contextlib import suppress

from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Send, Step, decode

GREETING = re.compile(rb"-(ERR (wrong number|unknown command|max number|Protocol)|DENIED |NOAUTH |LOADING )")
"""The errors with which Redis refuses a connection, or a request in another protocol."""

PING = b"*1\r\n$4\r\nPING\r\n"
QUIT = b"*1\r\n$4\r\nQUIT\r\n"
INFO = b"*1\r\n$4\r\nINFO\r\n"
ROLES = {b"role:master": "the role master", b"role:slave": "the role replica"}
LOGIN_ERRORS = (b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted", b"-ERR unknown command")


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Send PING, and QUIT after the reply."""
    if not inbox.data:
        with suppress(ConnectionError):  # a server that refuses has sent its error before it closed
            yield Send(PING)
    if (yield from inbox.peek(1))[:1] not in b"+-":
        return Answer("foreign")
    line = yield from inbox.take_line()
    if line != b"+PONG" and not line.startswith(LOGIN_ERRORS):
        return Answer("refused", decode(line[1:])) if line.startswith(b"-") else Answer("foreign")
    role = ""
    with suppress(OSError, EOFError):
        if line == b"+PONG" and hello.asks_role:
            role = yield from _ask_for_role(inbox)
        yield Send(QUIT)
        yield from inbox.take_line()
    return Answer("served" if line == b"+PONG" else "login", role)


def _ask_for_role(inbox: Inbox) -> Generator[Step, bytes, str]:
    """Return a value of ROLES. In a Redis cluster, the role doesn't matter, because servers redirect clients."""
    yield Send(INFO)
    if not (length := re.fullmatch(rb"\$([0-9]{1,5})", (yield from inbox.take_line()))):
        return ""
    lines = (yield from inbox.take(int(length[1]) + 2)).splitlines()
    if b"cluster_enabled:1" in lines:
        return ""
    return next((ROLES[each] for each in lines if each in ROLES), "")
