"""Open a TCP connection along a probe's route, and measure its handshake.

The route is direct, or leads through an HTTP proxy with CONNECT (RFC 9110, 9.3.6). If a name has several addresses,
the probe tries them like curl, and names those that fail (RFC 8305). ``TcpStream`` then transfers the data, and
``TlsStream`` has the same interface for TLS.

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
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from ipaddress import ip_address
from itertools import chain, zip_longest
from socket import IPPROTO_TCP, MSG_PEEK, SHUT_WR, SO_ERROR, SO_LINGER, SOCK_STREAM, SOL_SOCKET
from time import monotonic
from typing import Any, Protocol

from meshkit.base.protocols.http1_parser import InvalidResponseError, ResponseParser
from meshkit.probes.mechanisms.http_messages import USER_AGENT
from meshkit.probes.reasons import PROBER_FAULTS, ProbeFailed, describe_failure, format_one_line, get_errno_reason
from meshkit.probes.sample import Sample
from meshkit.probes.transport.host_names import Address, parse_address
from meshkit.probes.transport.http_fields import Fields, format_head
from meshkit.probes.transport.probe_loop import (
    READ,
    WAIT_FOR_KEY,
    WRITE,
    WRITE_ALWAYS,
    Expired,
    Loop,
    Wait,
    explain_failure,
)
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import DirectRoute, Proxy, Route
from meshkit.probes.transport.timed_sockets import bind_source, create_socket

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


def _start_handshake(address: Address, source: str = "") -> Any:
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


HEAD_START_S = 0.2
"""Time after which the next address is tried too. It is curl's default for --happy-eyeballs-timeout-ms."""

MAX_ADDRESSES = 32


def _connect_directly(
    resources: ProbeResources, record: Sample, host: str, port: int, route: DirectRoute | None = None
) -> Generator[Wait, Any, Any]:
    """Resolve the host and connect. Return a non-blocking socket that the caller must close."""
    record.address = ""
    literal = None if route else parse_address(host, port)  # avoids a generator for each probe of an IP address
    addresses = [literal] if literal else (yield from resources.resolve_all(record, host, port, route))
    if port in resources.private_ports and any(map(_is_local, addresses)):
        raise ProbeFailed("no_route", f"scheduled probes may not connect to port {port} of the agent's own pod")
    source = route.source if route else ""
    record.enter("connect")
    if len(addresses) > 1:
        return (yield from _Race(resources.loop, record, source).run(addresses))
    connection = _start_handshake(addresses[0], source)
    try:
        while not read_handshake(connection, record, record.phase_began):
            yield connection.fileno(), WRITE, 0.0
    except BaseException:
        connection.close()
        raise
    record.leave()
    return connection


@dataclass(eq=False)
class _Attempt:
    """The handshake with one address. ``connection`` is None after its end."""

    address: str
    began: float
    connection: Any = None
    error: OSError | None = None

    def __str__(self) -> str:
        return f"{self.address}: {str(self.error.strerror).lower() if self.error else 'no answer'}"


class _Race:
    """The handshakes of one probe. The first that succeeds ends the others."""

    def __init__(self, loop: Loop, record: Sample, source: str) -> None:
        self._loop = loop
        self._record = record
        self._source = source
        self._attempts: list[_Attempt] = []

    def run(self, addresses: Sequence[Address]) -> Generator[Wait, Any, Any]:
        waiting = _alternate_families(addresses)[:MAX_ADDRESSES]
        try:
            self._start(waiting.pop(0))
            while not (winner := self._find_winner()):
                last = self._attempts[-1]
                if waiting and (last.error or monotonic() >= last.began + HEAD_START_S):
                    self._start(waiting.pop(0))
                elif self._list_open():
                    yield WAIT_FOR_KEY, self, last.began + HEAD_START_S if waiting else 0.0
                else:
                    raise ProbeFailed(self._choose_reason(), _describe(self._attempts))
            return self._finish(winner)
        except Expired:
            raise ProbeFailed("timeout_connect", _describe(self._attempts)) from None
        finally:
            for attempt in self._list_open():
                self._release(attempt).close()

    def _start(self, address: Address) -> None:
        attempt = _Attempt(address[1][0], monotonic())
        self._attempts.append(attempt)
        try:
            attempt.connection = _start_handshake(address, self._source)
        except OSError as error:
            attempt.error = error
        else:
            self._loop.listen(attempt.connection.fileno(), lambda: self._loop.notify(self, value=True), WRITE_ALWAYS)

    def _find_winner(self) -> _Attempt | None:
        for attempt in self._list_open():
            try:
                if read_handshake(attempt.connection, self._record, attempt.began):
                    return attempt
            except OSError as error:
                attempt.error = error
                self._release(attempt).close()
        return None

    def _finish(self, winner: _Attempt) -> Any:
        self._record.leave()
        self._record.address = winner.address
        if earlier := self._attempts[: self._attempts.index(winner)]:
            self._record.detail = f"connected to {winner.address} after {_describe(earlier)}"
        return self._release(winner)

    def _choose_reason(self) -> str:
        """Return the first reason that concerns the target. Many machines have no route for one of the IP versions."""
        reasons = [get_errno_reason(each.error.errno or 0, "connect") for each in self._attempts if each.error]
        return min(reasons, key=lambda reason: (reason in PROBER_FAULTS, reason == "no_route"))

    def _list_open(self) -> list[_Attempt]:
        return [each for each in self._attempts if each.connection]

    def _release(self, attempt: _Attempt) -> Any:
        connection = attempt.connection
        attempt.connection = None
        self._loop.stop_listening(connection.fileno())
        return connection


def _alternate_families(addresses: Sequence[Address]) -> list[Address]:
    preferred = [each for each in addresses if each[0] == addresses[0][0]]
    others = [each for each in addresses if each[0] != addresses[0][0]]
    return [each for each in chain(*zip_longest(preferred, others)) if each]


def _describe(attempts: Sequence[_Attempt]) -> str:
    return format_one_line(", ".join(map(str, attempts)))


def _is_local(address: Address) -> bool:
    found = ip_address(address[1][0])
    found = getattr(found, "ipv4_mapped", None) or found
    return found.is_loopback or found.is_unspecified


RECEIVE = 65536
"""Maximum number of bytes to read at once."""

ORDERLY_CLOSE = struct.pack("ii", 0, 0)
"""The value of SO_LINGER with which closing sends no reset."""


class ByteStream(Protocol):
    """A connection that transfers bytes. The code that opened the connection must close it."""

    def send(self, data: bytes) -> Generator[Wait, Any, None]:
        """Send all data."""

    def receive(self, until: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        """Return data, no bytes at the end of the stream, or None if ``until`` (monotonic time) comes first."""

    def finish(self) -> Generator[Wait, Any, None]:
        """Let ``close`` end the connection in order, because servers log resets."""

    def end_sending(self) -> Generator[Wait, Any, None]:
        """Send the end of the stream. A server reads that instead of the reset, which saves a port in TIME_WAIT."""

    def close(self) -> None:
        """Reset the connection."""


class TcpStream:
    """A TCP connection without encryption."""

    __slots__ = ("_connection", "_number", "on_first_data")

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._number = connection.fileno()
        self.on_first_data: Callable[[bytes], None] | None = None

    def send(self, data: bytes) -> Generator[Wait, Any, None]:
        """Send all data."""
        left = memoryview(data)
        while left:
            try:
                left = left[self._connection.send(left) :]
            except BlockingIOError:
                yield self._number, WRITE, 0.0

    def receive(self, until: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        """Return data, no bytes at the end of the stream, or None if ``until`` (monotonic time) comes first."""
        while (yield self._number, READ, until) is not None:
            try:
                data: bytes = self._connection.recv(RECEIVE)
            except BlockingIOError:  # spurious event
                continue
            if self.on_first_data:
                self.on_first_data(data)
                self.on_first_data = None
            return data
        return None

    def peek(self, until: float = 0.0) -> Generator[Wait, Any, bytes]:
        """Return the data that arrives before ``until`` (monotonic time), and leave it for ``receive``."""
        while (yield self._number, READ, until) is not None:
            with suppress(BlockingIOError):
                return bytes(self._connection.recv(RECEIVE, MSG_PEEK))
        return b""

    def finish(self) -> Generator[Wait, Any, None]:
        """Let ``close`` end the connection in order, because servers log resets."""
        with suppress(OSError):
            self._connection.setsockopt(SOL_SOCKET, SO_LINGER, ORDERLY_CLOSE)
        yield from ()

    def end_sending(self) -> Generator[Wait, Any, None]:
        """Send the end of the stream."""
        with suppress(OSError):
            self._connection.shutdown(SHUT_WR)
        yield from ()

    def pending(self) -> bytes:
        """Return data that has already arrived."""
        try:
            data: bytes = self._connection.recv(RECEIVE)
        except OSError:
            return b""
        return data

    def close(self) -> None:
        """Reset the connection."""
        self._connection.close()


LOGIN_HEADER = "Proxy-Authorization"
KEEP_ALIVE = ("Proxy-Connection", "Keep-Alive")
"""curl sends this header to each proxy."""

STATUS_REASONS = {403: "prohibited", 500: "unreachable", 502: "unreachable", 503: "unreachable", 504: "unreachable"}
"""The answers to CONNECT that concern the target. Tinyproxy sends 500 if it can't connect."""


def connect(
    resources: ProbeResources, record: Sample, host: str, port: int, route: Route | None = None
) -> Generator[Wait, Any, Any]:
    """Return a non-blocking socket to the host, which the caller must close."""
    if route and (proxy := route.find_proxy(host)):
        return open_tunnel(resources, record, route, proxy, (host, port))
    return _connect_directly(resources, record, host, port, route)


def connect_to_proxy(
    resources: ProbeResources, record: Sample, route: Route, proxy: Proxy
) -> Generator[Wait, Any, Any]:
    """Return a socket to the proxy. A failure has its own reason, because it doesn't show the state of the target."""
    try:
        connection = yield from _connect_directly(resources, record, proxy.host, proxy.port, route)
    except (OSError, Expired, ProbeFailed) as error:
        reason, detail = explain_failure(error, record.phase)
        if reason in PROBER_FAULTS:
            raise
        text = f"can't reach the proxy {_join(proxy.host, proxy.port)}: {describe_failure(reason, detail)}"
        raise ProbeFailed("proxy_failed", format_one_line(text)) from error
    record.rtt_s = None  # it ends at the proxy
    record.rtt_source = ""
    record.address = ""
    return connection


def create_proxy_fields(resources: ProbeResources, record: Sample, route: Route, proxy: Proxy) -> Fields:
    """Return the headers that log in to the proxy."""
    if route.proxy_auth:
        return route.proxy_auth.create_fields(resources.secrets, record, LOGIN_HEADER)
    record.has_sent_secret |= bool(proxy.authorization)
    return ((LOGIN_HEADER, proxy.authorization),) if proxy.authorization else ()


def check_proxy_login(record: Sample, status: int) -> None:
    """Raise ProbeFailed if the proxy asks for a login."""
    if status == HTTPStatus.PROXY_AUTHENTICATION_REQUIRED:
        record.is_login_refused = record.has_sent_secret
        raise ProbeFailed("proxy_failed", f"the proxy returned status {status}; route.proxy_auth is missing or wrong")


def open_tunnel(
    resources: ProbeResources, record: Sample, route: Route, proxy: Proxy, target: tuple[str, int]
) -> Generator[Wait, Any, Any]:
    """Return a socket that the proxy has connected to the target, in the phase ``proxy``."""
    authority = _join(*target)
    fields = (("Host", authority), *create_proxy_fields(resources, record, route, proxy), USER_AGENT, KEEP_ALIVE)
    connection = yield from connect_to_proxy(resources, record, route, proxy)
    try:
        record.enter("proxy")
        status = yield from _ask(connection, format_head(f"CONNECT {authority} HTTP/1.1", fields))
        check_proxy_login(record, status)
        _check_status(status, authority)
    except BaseException:
        connection.close()
        raise
    record.leave()
    return connection


def _ask(connection: Any, request: bytes) -> Generator[Wait, Any, int]:
    """Return the proxy's status. Bytes after its header stay in the socket, because they are the target's greeting."""
    stream = TcpStream(connection)
    parser = ResponseParser("CONNECT")
    head = None
    try:
        yield from stream.send(request)
        while head is None:
            data = yield from stream.peek()
            parser.add_received(data)
            head = parser.read_head()
            connection.recv(len(data) - parser.unread if head else len(data))
    except (OSError, EOFError, InvalidResponseError) as error:
        raise ProbeFailed("proxy_failed", "the proxy did not answer CONNECT with valid HTTP") from error
    return head.status


def _check_status(status: int, authority: str) -> None:
    if status not in range(200, 300):
        text = f"the proxy returned status {status} for CONNECT {authority}"
        raise ProbeFailed(STATUS_REASONS.get(status, "proxy_failed"), format_one_line(text))


def _join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
