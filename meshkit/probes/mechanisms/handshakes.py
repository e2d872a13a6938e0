"""Start TCP handshakes, and measure their round-trip time.

The kernel measures ``tcpi_rtt`` between SYN and SYN-ACK, so delays of this process don't affect the result. The round
trip ends at the layer 4 peer, for example a load balancer. If a SYN was lost, the kernel uses TCP timestamps with a
resolution of 1 ms (RFC 7323). Without Linux, this process measures the handshake, and can't detect lost packets.
"""

from __future__ import annotations

import _socket
import errno
import os
import struct
import sys
from socket import IPPROTO_TCP, SO_ERROR, SO_LINGER, SOCK_STREAM, SOL_SOCKET
from time import monotonic
from typing import Any

from meshkit.probes.sample import Sample
from meshkit.probes.transport.names import Address
from meshkit.probes.transport.sockets import bind_source, create_socket

if sys.platform == "linux":
    from socket import SOCK_CLOEXEC, SOCK_NONBLOCK, TCP_INFO

    STREAM = SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC

RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""Value of SO_LINGER that resets connections on close, which prevents TIME_WAIT.

Otherwise, ports run out at about 470 connections a second to one target.
"""

IN_PROGRESS = frozenset({0, errno.EINPROGRESS})

TCP_INFO_LENGTH = 104
CONNECTING = 2
CONNECTED = frozenset({1, 8})
"""TCP states: ``CONNECTING`` is SYN_SENT, and ``CONNECTED`` are ESTABLISHED and CLOSE_WAIT."""

RTT_OFFSET = 68
RTT_AND_RESENT = struct.Struct("=I28xI").unpack_from
"""Fields of struct tcp_info in linux/tcp.h: tcpi_rtt in microseconds at offset 68, tcpi_total_retrans at 100."""

KERNEL_RTT_ERROR_S = 50e-6
"""Seconds that tcpi_rtt can include for this machine's network stack, in 99% of the probes of scripts/bench-probes."""

RESENT_RTT_ERROR_S = 1e-3
"""Resolution of TCP timestamps in seconds (TCP_TS_HZ in linux/include/net/tcp.h)."""


def start_handshake(address: Address, source: str = "") -> Any:
    """Send a SYN. Return a non-blocking socket that the caller must close."""
    if sys.platform == "linux":
        connection = _socket.socket(address[0], STREAM)  # the class socket.socket would add 2 us per probe
    else:
        connection = create_socket(address[0], SOCK_STREAM)
    try:
        connection.setsockopt(SOL_SOCKET, SO_LINGER, RESET_ON_CLOSE)
        if source:
            bind_source(connection, source)
        raise_for_errno(connection.connect_ex(address[1]))
    except BaseException:
        connection.close()
        raise
    return connection


if sys.platform == "linux":

    def read_handshake(connection: Any, record: Sample, _began: float, /) -> bool:
        """Store the round-trip time and retransmits. Return False during the handshake.

        Raise OSError if the handshake failed. Nearby targets often finish the handshake before connect() returns,
        although connect() reports "in progress".
        """
        info = connection.getsockopt(IPPROTO_TCP, TCP_INFO, TCP_INFO_LENGTH)
        if info[0] not in CONNECTED:
            raise_for_errno(connection.getsockopt(SOL_SOCKET, SO_ERROR))
            if info[0] != CONNECTING:  # the error was reported before, and epoll won't report another event
                raise OSError(errno.ECONNRESET, os.strerror(errno.ECONNRESET))
            return False
        rtt, resent = RTT_AND_RESENT(info, RTT_OFFSET)
        record.retransmits += resent
        record.set_round_trip(rtt * 1e-6, "kernel", RESENT_RTT_ERROR_S if resent else KERNEL_RTT_ERROR_S)
        return True


else:

    def read_handshake(connection: Any, record: Sample, began: float, /) -> bool:
        """Store the time since ``began``. Return False during the handshake, and raise OSError if it failed."""
        try:
            connection.getpeername()
        except OSError as error:
            raise_for_errno(connection.getsockopt(SOL_SOCKET, SO_ERROR))
            if error.errno != errno.ENOTCONN:  # macOS reports EINVAL for a connection that has already ended
                raise_for_errno(errno.ECONNRESET)
            return False
        elapsed_s = monotonic() - began
        record.set_round_trip(elapsed_s, "user", error_s=elapsed_s)  # any part of it can be a delay of this process
        return True


def raise_for_errno(code: int) -> None:
    """Raise OSError unless the errno is 0 or EINPROGRESS."""
    if code not in IN_PROGRESS:
        raise OSError(code, os.strerror(code))
