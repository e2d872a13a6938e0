"""Read the greeting of an SMTP or FTP server, and send QUIT (RFC 5321, section 3.1, and RFC 959)."""

from __future__ import annotations

import re
from contextlib import suppress

from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Send, decode

GREETING = re.compile(rb"(220|421|5[0-9][0-9])[ -]")
MAX_LINES = 50


def exchange(_: Hello, inbox: Inbox) -> Exchange:
    """Read all lines of the greeting, because Postfix blocks clients that speak before its end."""
    line = yield from inbox.take_line()
    if not GREETING.match(line):
        return Answer("foreign")
    last = line
    for _line in range(MAX_LINES):
        if last[:4] == line[:3] + b" ":
            break
        last = yield from inbox.take_line()
    with suppress(OSError):
        yield Send(b"QUIT\r\n")
    return Answer("served" if line.startswith(b"220") else "refused", decode(line))
