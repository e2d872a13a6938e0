"""Define what the sender and the receiver send on a connection, and read the kernel's counters for it.

A connection starts as an HTTP upgrade, so that the mesh probe's Envoy can route it. Each side shows its own secret.
Then the receiver either returns pings, or discards data and reports how much has arrived.
"""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Sequence
from pathlib import Path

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


TCP_INFO_BYTES = 192
_COUNTERS = {
    "retransmitted": ("I", 100),
    "segments": ("I", 156),
    "busy_us": ("Q", 168),
    "receive_window_us": ("Q", 176),
    "send_buffer_us": ("Q", 184),
}
"""The formats and offsets of fields of tcp_info in include/uapi/linux/tcp.h. Linux has them since 4.10."""

_UNSENT_OFFSET = 144
_MIN_RTT_OFFSET = 148


def read_busy_s() -> float:
    """Return the seconds in which this process ran or waited for a CPU, for example because of a CPU limit."""
    try:
        _, waiting_ns, _ = Path("/proc/self/schedstat").read_bytes().split()
    except (OSError, ValueError):
        return time.process_time()
    return time.process_time() + int(waiting_ns) / 1e9


def read_counters(connections: Sequence[socket.socket]) -> dict[str, int]:
    """Return the sums of the connections' counters."""
    infos = [_read_info(each) for each in connections]
    return {
        name: sum(struct.unpack_from(form, info, at)[0] for info in infos) for name, (form, at) in _COUNTERS.items()
    }


def has_unsent_data(connection: socket.socket) -> bool:
    """Return whether data waits in a connection's buffer for its first transmission."""
    return bool(struct.unpack_from("I", _read_info(connection), _UNSENT_OFFSET)[0])


def describe_path(connection: socket.socket) -> dict[str, float | str]:
    """Return a connection's shortest round trip and congestion control."""
    info = _read_info(connection)
    name = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16)
    return {
        "min_rtt_s": struct.unpack_from("I", info, _MIN_RTT_OFFSET)[0] / 1e6,
        "congestion_control": name.rstrip(b"\0").decode(),
    }


def reset_on_close(connection: socket.socket) -> None:
    """Discard unsent data when the connection is closed, also if the process is killed."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def _read_info(connection: socket.socket) -> bytes:
    """Return tcp_info, with zeros for the fields that the kernel lacks."""
    return connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BYTES).ljust(TCP_INFO_BYTES, b"\0")
