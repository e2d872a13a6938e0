"""Define the protocol between the sender and the receiver.

A connection starts as an HTTP upgrade, so that the mesh probe's Envoy can route it. Each side shows its own secret.
Then the receiver either returns pings, or discards data and reports how much has arrived.
"""

from __future__ import annotations

import struct

PORT = 9280
"""The receiver's port. The mesh probe's chart has a route to it."""

DATA = "data"
PING = "ping"
MAX_HEAD_BYTES = 4096
END_OF_HEAD = b"\r\n\r\n"
SECRET_HEADER = "x-meshkit-secret"  # noqa: S105 - a header's name
KIND_HEADER = "x-meshkit-kind"

TICK_S = 0.025
"""Time between two pings, and between two reports."""

PING_FORMAT = struct.Struct("!d")
"""The sender's time."""

REPORT_FORMAT = struct.Struct("!QQdd")
"""The bytes of this connection and of all connections, the receiver's time, and the seconds that it was busy."""

_UPGRADE = "connection: upgrade\r\nupgrade: websocket\r\n"


def create_request(secret: str, kind: str) -> bytes:
    """Return the first bytes of the sender."""
    headers = f"host: meshkit\r\n{_UPGRADE}{SECRET_HEADER}: {secret}\r\n{KIND_HEADER}: {kind}\r\n"
    return f"GET /bandwidth HTTP/1.1\r\n{headers}\r\n".encode()


def create_response(secret: str) -> bytes:
    """Return the first bytes of the receiver."""
    return f"HTTP/1.1 101 Switching Protocols\r\n{_UPGRADE}{SECRET_HEADER}: {secret}\r\n\r\n".encode()


def get_header(head: bytes, name: str) -> bytes:
    """Return the value of a header whose name is in lower case, or nothing."""
    for line in head.split(b"\r\n")[1:]:
        key, _, value = line.partition(b":")
        if key.lower() == name.encode():
            return value.strip()
    return b""
