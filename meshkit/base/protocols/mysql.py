"""Complete the handshake of MySQL and MariaDB with a login that has no password.

These servers block an address after ``max_connect_errors`` interrupted handshakes in a row, but don't count denied
logins. The user is never the application's, because denied logins can lock an account.
https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_connection_phase.html describes the packets.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Generator
from contextlib import suppress

from meshkit.base.protocols.exchange_steps import Answer, Exchange, Hello, Inbox, Send, Step, decode

GREETING = re.compile(rb"(?s)..\x00\x00(\x0a[0-9]|\xff)")
HEAD = 4
OK = b"\x00"
ERROR = b"\xff"
SWITCH = b"\xfe"
QUIT = b"\x01"
MAX_ROUNDS = 5

CAPABILITIES = 0x1 | 0x200 | 0x8000 | 0x80000
"""CLIENT_LONG_PASSWORD, CLIENT_PROTOCOL_41, CLIENT_SECURE_CONNECTION and CLIENT_PLUGIN_AUTH."""

MAX_PACKET = 1 << 24
UTF8 = 33
EMPTY_PASSWORDS = {b"mysql_native_password": b"", b"client_ed25519": bytes(64)}
"""Replies that a plugin denies without counting a bad handshake. The other plugins take one zero byte."""

LOGIN_ERRORS = frozenset({1045, 1251, 1524, 1698, 3159})
"""Errors about the user, the plugin or the missing encryption, which don't apply to the application's login."""


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Read the greeting, and log in until the server decides."""
    if not GREETING.match((yield from inbox.peek(HEAD + 2))):
        return Answer("foreign")
    number, packet = yield from _read_packet(inbox)
    if packet.startswith(ERROR):
        return Answer("refused", _parse_error(packet)[1])
    version = decode(packet[1:].partition(b"\0")[0]).removeprefix("5.5.5-")  # MariaDB's prefix for old clients
    reply = struct.pack("<IIB23x", CAPABILITIES, MAX_PACKET, UTF8)
    reply += hello.client.encode() + b"\0\0mysql_native_password\0"
    for _ in range(MAX_ROUNDS):
        yield _create_packet(number + 1, reply)
        number, packet = yield from _read_packet(inbox)
        if packet.startswith(OK):
            with suppress(OSError):
                yield _create_packet(0, QUIT)
            return Answer("served", version)
        if packet.startswith(ERROR):
            code, text = _parse_error(packet)
            return Answer("login", version) if code in LOGIN_ERRORS else Answer("refused", text)
        plugin = packet[1:].partition(b"\0")[0] if packet.startswith(SWITCH) else b""
        reply = EMPTY_PASSWORDS.get(plugin, b"\0")
    return Answer("login", version)


def _read_packet(inbox: Inbox) -> Generator[Step, bytes, tuple[int, bytes]]:
    head = yield from inbox.take(HEAD)
    return head[3], (yield from inbox.take(int.from_bytes(head[:2], "little")))


def _create_packet(number: int, payload: bytes) -> Send:
    return Send(len(payload).to_bytes(3, "little") + bytes([number % 256]) + payload)


def _parse_error(packet: bytes) -> tuple[int, str]:
    code = int.from_bytes(packet[1:3], "little")
    message = re.sub(rb"^#.{5}", b"", packet[3:])  # the SQL state
    return code, f"error {code}: {decode(message)}"
