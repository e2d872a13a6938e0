"""Exchange versions with an SSH server, and disconnect (RFC 4253, sections 4.2 and 11.1).

Since version 9.8, OpenSSH counts each connection without a login against its address. No way to leave prevents that.
"""

from __future__ import annotations

import re
import struct
from contextlib import suppress

from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Receive, Send, decode

GREETING = re.compile(rb"SSH-|Exceeded MaxStartups|Not allowed at this time")
"""The version, and the lines with which OpenSSH drops a connection."""

DISCONNECT = struct.pack("!IBBIII6x", 20, 6, 1, 11, 0, 0)
"""SSH_MSG_DISCONNECT with the reason BY_APPLICATION and no text, in a packet with 6 bytes of padding."""

MAX_LINES = 20
MAX_READS = 5


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Read the server's version. Other lines may precede it."""
    for _ in range(MAX_LINES):
        line = yield from inbox.take_line()
        if line.startswith(b"SSH-"):
            with suppress(OSError):
                yield Send(f"SSH-2.0-{hello.client.replace('-', '_')}\r\n".encode() + DISCONNECT)
                for _ in range(MAX_READS):  # closing with unread data would reset the connection
                    if not (yield Receive()):
                        break
            return Answer("login", decode(line))
        if GREETING.match(line):
            return Answer("refused", decode(line))
    return Answer("foreign")
