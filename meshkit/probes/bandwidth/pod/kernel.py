"""Read the kernel's counters for TCP connections and for this process."""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Sequence
from pathlib import Path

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
