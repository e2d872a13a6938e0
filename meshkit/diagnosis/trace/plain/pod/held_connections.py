"""Open TCP connections, hold them, leave them idle, and find the routers on their path, without any capability.

An idle connection is tested with keepalives, so the server gets no data. The program shares the CPU of the source's
pod. ``METER`` measures how long it had to wait for one, so that a busy source doesn't pass for a slow server.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import ssl
import time
from contextlib import ExitStack, suppress

from meshkit.diagnosis.trace.plain.pod import trace_messages
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Burst, Plateau, Routers, Traceroute

RETRIES = 16
RETRY_S = 0.12
MAX_HOPS = 16
ROUTERS_S = 1.5
PAUSE_S = 0.01
IP_RECVERR = 11
IPV6_RECVERR = 25
EXTENDED_ERROR_BYTES = 16
"""The size of struct sock_extended_err, which precedes the address of an ICMP error's sender."""

SILENT = "*"
ERRORS: dict[int | None, str] = {
    errno.ECONNREFUSED: trace_messages.REFUSED,
    errno.ECONNRESET: trace_messages.RESET,
    errno.EPIPE: trace_messages.RESET,
    errno.ENETUNREACH: trace_messages.NO_ROUTE,
    errno.EHOSTUNREACH: trace_messages.NO_HOST,
    errno.EPERM: trace_messages.PROHIBITED,
    errno.EACCES: trace_messages.PROHIBITED,
    errno.EADDRNOTAVAIL: trace_messages.NO_PORT,
}


def create_socket(address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
    """Return an unconnected socket of the address's family."""
    created = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
    created.settimeout(trace_messages.CONNECT_S)
    return created


def describe(error: OSError | EOFError) -> str:
    """Return a constant of ``trace_messages``, or else the reason from OpenSSL or Linux."""
    if isinstance(error, TimeoutError):
        return trace_messages.TIMEOUT
    if isinstance(error, EOFError | ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return trace_messages.CLOSED
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"{trace_messages.VERIFY_FAILED} ({error.verify_message})"
    if isinstance(error, ssl.SSLError):
        return str(error.reason)
    return ERRORS.get(error.errno) or str(error.strerror or error).lower()


def hold(burst: Burst) -> Plateau:
    """Open connections one after the other, until one fails too often for random loss."""
    with ExitStack() as stack:
        for opened in range(burst.count):
            try:
                stack.enter_context(_connect_insistently(burst))
            except OSError as error:
                return Plateau(opened, describe(error))
            time.sleep(PAUSE_S)
    return Plateau(burst.count)


def _connect_insistently(burst: Burst) -> socket.socket:
    """Start more handshakes while the first one gets no response. Return the first connection that opens."""
    code = errno.ETIMEDOUT
    sockets = {}
    waiting = select.poll()
    retries_s = [RETRY_S] * RETRIES
    with ExitStack() as stack:
        for wait_s in (burst.timeout_s, *retries_s, burst.timeout_s):
            new = stack.enter_context(create_socket(burst.address))
            new.settimeout(0)
            with suppress(BlockingIOError):
                new.connect((burst.address, burst.port))
            sockets[new.fileno()] = new
            waiting.register(new, select.POLLOUT)
            for number, _ in waiting.poll(1000 * wait_s):
                if not (code := sockets[number].getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                    return sockets[number].dup()
                waiting.unregister(number)
    raise OSError(code, os.strerror(code))


def find_routers(task: Traceroute) -> Routers:
    """Connect with each hop limit, and read the senders of the ICMP errors from the sockets' error queues (ip(7))."""
    level = socket.IPPROTO_IP
    limit = socket.IP_TTL
    errors = IP_RECVERR
    if ":" in task.address:
        level = socket.IPPROTO_IPV6
        limit = socket.IPV6_UNICAST_HOPS
        errors = IPV6_RECVERR
    found = []
    with ExitStack() as stack, suppress(OSError):  # sandboxes such as gVisor lack these options
        sockets = [stack.enter_context(create_socket(task.address)) for _ in range(MAX_HOPS)]
        for hops, each in enumerate(sockets, 1):
            each.settimeout(0)
            each.setsockopt(level, limit, hops)
            each.setsockopt(level, errors, 1)
            each.connect_ex((task.address, task.port))
            time.sleep(PAUSE_S)
        time.sleep(ROUTERS_S)
        found = [_read_sender(each) for each in sockets]
    return Routers(_trim_end(found))


def _trim_end(routers: list[str]) -> list[str]:
    """Return the routers without the silent and repeated ones at the end."""
    kept = list(routers)
    while kept:
        is_repeated = len(kept) > 1 and kept[-1] == kept[-2]
        if kept[-1] != SILENT and not is_repeated:
            break
        kept.pop()
    return kept


def _read_sender(connection: socket.socket) -> str:
    with suppress(OSError, IndexError, ValueError):
        _, controls, _, _ = connection.recvmsg(1, 512, socket.MSG_ERRQUEUE)
        _, _, report = controls[0]
        sender = report[EXTENDED_ERROR_BYTES:]  # a struct sockaddr_in or sockaddr_in6
        address = sender[4:8] if connection.family == socket.AF_INET else sender[8:24]
        return socket.inet_ntop(connection.family, address)
    return SILENT


KEEPALIVES = 3
PEER_CLOSED = 0x2000
"""POLLRDHUP, which Python defines only on Linux."""


def pause_connection(connection: socket.socket, idle_s: float, attempt: Attempt) -> None:
    """Wait without reading. Raise OSError after a reset, and EOFError if the other side closes the connection."""
    began = time.monotonic()
    try:
        _wait(connection, idle_s)
    except (OSError, EOFError):
        attempt.idle_limit_s = time.monotonic() - began
        raise


def send_keepalives(connection: socket.socket) -> None:
    """Raise OSError unless the other side acknowledges a TCP keepalive."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVES)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    _wait(connection, KEEPALIVES + 2)


def _wait(connection: socket.socket, wait_s: float) -> None:
    waiting = select.poll()
    waiting.register(connection, PEER_CLOSED)
    if not waiting.poll(1000 * wait_s):
        return
    if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))
    raise EOFError


TICK_S = 0.1


class StallMeter:
    """Adds up the time by which a sleeping thread wakes up too late."""

    def __init__(self) -> None:
        self._state = (0.0, float("inf"))
        """The total so far, and the time after which the thread is late. One assignment changes both."""

    def run(self) -> None:
        """Measure forever."""
        while True:
            self._state = (self.read(), time.monotonic() + 2 * TICK_S)
            time.sleep(TICK_S)

    def read(self) -> float:
        """Return the total in seconds, including a stall from which the thread has not woken up yet."""
        total_s, due = self._state
        return total_s + max(time.monotonic() - due, 0)


METER = StallMeter()
