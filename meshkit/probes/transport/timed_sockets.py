"""Create non-blocking sockets, and calculate round-trip times from the kernel's timestamps of their packets.

The timestamps come from CLOCK_REALTIME, which can jump. So this clock and the monotonic clock are read before sending
and after receiving. If the timestamps are outside these readings or the clocks disagree, the user-space time is used
instead. SO_TIMESTAMPNS is not used, because the kernel fills in the current time for packets without a timestamp.

The option numbers and structures are those of Linux. Other systems always use the user-space time.
"""

from __future__ import annotations

import errno
import select
import socket
import struct
import sys
from contextlib import suppress
from time import monotonic_ns, time_ns
from typing import Any, NamedTuple

from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport.icmp_packets import get_reason


def create_socket(family: int, kind: int, protocol: int = 0) -> socket.socket:
    """Return a non-blocking socket. Only Linux can create one with a single system call."""
    if sys.platform == "linux":
        endpoint = socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
    else:
        endpoint = socket.socket(family, kind, protocol)
        endpoint.settimeout(0)
    return endpoint


def bind_source(endpoint: Any, source: str) -> None:
    """Let a socket send from an address. Raise ProbeFailed if this machine doesn't have the address."""
    try:
        endpoint.bind((source, 0))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:  # no port is free
            raise
        raise ProbeFailed("no_route", f"the prober's machine doesn't have the source address {source}") from error


SO_TIMESTAMPING = 37

# Flags of linux/net_tstamp.h: SOF_TIMESTAMPING_TX_SOFTWARE, RX_SOFTWARE, SOFTWARE, OPT_ID and OPT_TSONLY.
SENT = 1 << 1
RECEIVED = 1 << 3
REPORT_SOFTWARE = 1 << 4
NUMBERED = 1 << 7
WITHOUT_DATA = 1 << 11

RECVERR = {socket.AF_INET: (socket.IPPROTO_IP, 11), socket.AF_INET6: (socket.IPPROTO_IPV6, 25)}
REPORTS = frozenset(RECVERR.values())
EXTENDED_ERROR = struct.Struct("=IBBBxII")
"""struct sock_extended_err of linux/errqueue.h: errno, origin, type, code, info, data. The reporter's address follows.
"""

ICMP_ORIGINS = {2: 4, 3: 6}
"""SO_EE_ORIGIN_ICMP and SO_EE_ORIGIN_ICMP6 with their IP versions."""

STAMP = struct.Struct("=qq")
CONTROL = 256
KERNEL_ERROR_S = 1e-6
"""Delay in seconds between a packet's timestamp and its transmission, without the delay in network cards."""

STAMPING_NS = 100_000_000
"""Maximum wait in nanoseconds until the kernel adds timestamps."""

SLACK_NS = 200
"""Rounding error in nanoseconds of clocks that are read one after the other."""


class ClockReading(NamedTuple):
    """The monotonic and the realtime clock in ns. At most ``uncertainty`` ns passed between the two readings."""

    monotonic: int
    realtime: int
    uncertainty: int


class QueuedError(NamedTuple):
    """A message from the error queue: the number of a sent packet, or an error with its reason."""

    number: int
    reason: str
    info: int
    reporter: str


class Message(NamedTuple):
    """A received message. ``stamp`` is realtime in ns, or 0 without a timestamp."""

    data: bytes
    address: Any
    stamp: int
    report: QueuedError | None


def enable_timestamps(endpoint: socket.socket, *, numbered: bool = False) -> None:
    """Enable timestamps in both directions, and optionally number sent packets from 0."""
    if sys.platform != "linux":
        return
    flags = SENT | RECEIVED | REPORT_SOFTWARE | WITHOUT_DATA | (NUMBERED if numbered else 0)
    endpoint.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPING, flags)


def enable_timestamps_globally() -> socket.socket:
    """Enable timestamps on this machine until the returned socket is closed.

    The kernel enables timestamps with a delay after a socket requests them (net_enable_timestamp in net/core/dev.c). So
    this function sends packets to its own socket until a packet has a timestamp. This usually takes microseconds.
    """
    own = create_socket(socket.AF_INET, socket.SOCK_DGRAM)
    if sys.platform != "linux":
        return own
    with suppress(OSError):
        enable_timestamps(own)
        own.bind(("127.0.0.1", 0))
        arrival = select.poll()  # select() fails for file descriptors from 1024
        arrival.register(own, select.POLLIN)
        end = monotonic_ns() + STAMPING_NS
        while monotonic_ns() < end:
            own.sendto(b"", own.getsockname())
            arrival.poll(STAMPING_NS * 1e-6)
            message = receive(own, 0)
            if message is not None and message.stamp:
                break
    return own


def enable_error_queue(endpoint: socket.socket) -> None:
    """Make the kernel add ICMP errors to the socket's error queue."""
    if sys.platform == "linux":
        endpoint.setsockopt(*RECVERR[socket.AddressFamily(endpoint.family)], 1)


def read_clocks() -> ClockReading:
    """Read the monotonic and the realtime clock."""
    before = monotonic_ns()
    return ClockReading(before, time_ns(), monotonic_ns() - before)


def receive(endpoint: socket.socket, size: int, flags: int = 0) -> Message | None:
    """Return the next message, or None. With MSG_ERRQUEUE, read the error queue."""
    try:
        data, control, _, address = endpoint.recvmsg(size, CONTROL, flags)
    except BlockingIOError:
        return None
    stamp = 0
    report = None
    for level, kind, value in control:
        if (level, kind) == (socket.SOL_SOCKET, SO_TIMESTAMPING):
            seconds, nanoseconds = STAMP.unpack_from(value)
            stamp = seconds * 1_000_000_000 + nanoseconds
        elif (level, kind) in REPORTS:
            report = _report(value)
    return Message(data, address, stamp, report)


def receive_report(endpoint: socket.socket, size: int) -> Message | None:
    """Return the next message of the error queue, or None. Only Linux has this queue."""
    if sys.platform != "linux":
        return None
    return receive(endpoint, size, socket.MSG_ERRQUEUE)


def _report(value: bytes) -> QueuedError:
    code, origin, kind, detail, info, number = EXTENDED_ERROR.unpack_from(value)
    if code == errno.ENOMSG:
        return QueuedError(number, "", info, "")
    reason = "too_big" if code == errno.EMSGSIZE else "unreachable"
    if origin in ICMP_ORIGINS:
        reason = get_reason(ICMP_ORIGINS[origin], kind, detail) or reason
    return QueuedError(0, reason, info, _reporter(value[EXTENDED_ERROR.size :]))


def _reporter(value: bytes) -> str:
    if len(value) < 2:  # noqa: PLR2004, a family
        return ""
    family = int.from_bytes(value[:2], "little")
    if family == socket.AF_INET:
        return socket.inet_ntop(socket.AF_INET, value[4:8])
    return socket.inet_ntop(socket.AF_INET6, value[8:24]) if family == socket.AF_INET6 else ""


def get_round_trip_ns(sent: ClockReading, sent_stamp: int, received: ClockReading, received_stamp: int) -> int | None:
    """Return the round-trip time between the kernel's timestamps, or None if they are missing or implausible."""
    if not sent.realtime <= sent_stamp < received_stamp <= received.realtime:
        return None
    elapsed = received.monotonic - sent.monotonic
    by_wall = received.realtime - sent.realtime
    if not -sent.uncertainty - SLACK_NS <= by_wall - elapsed <= received.uncertainty + SLACK_NS:
        return None
    return received_stamp - sent_stamp


def record_round_trip(
    record: Sample, sent: ClockReading, sent_stamp: int, received: ClockReading, received_stamp: int
) -> None:
    """Record the round-trip time from the kernel's timestamps. If they are unusable, use the user-space clocks."""
    found = get_round_trip_ns(sent, sent_stamp, received, received_stamp)
    if found is not None:
        record.set_round_trip(found * 1e-9, "kernel", KERNEL_ERROR_S + (sent.uncertainty + received.uncertainty) * 1e-9)
        return
    elapsed_s = (received.monotonic - sent.monotonic) * 1e-9
    record.set_round_trip(elapsed_s, "user", elapsed_s)
