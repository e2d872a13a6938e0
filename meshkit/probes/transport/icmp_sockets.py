"""Send ICMP echo requests for all probes of a process through a few shared sockets.

Use a raw socket if the process has NET_RAW, or else a ping socket (net.ipv4.ping_group_range). Raw sockets receive ICMP
errors as packets, and ping sockets receive them in the error queue. The first payload bytes keep the checksum constant.
Otherwise, routers that choose a path by the checksum would send the packets of a trace along different paths.
On macOS, every user can open a ping socket, which receives the same packets as a raw socket (icmp(4)).
"""

from __future__ import annotations

import errno
import os
import secrets
import socket
import struct
import sys
from contextlib import suppress
from typing import Any

from meshkit.probes.reasons import OK, ProbeFailed
from meshkit.probes.transport import icmp_packets, timed_sockets
from meshkit.probes.transport.host_names import Address
from meshkit.probes.transport.probe_loop import Loop
from meshkit.probes.transport.timed_sockets import bind_source, create_socket

NONCE_LENGTH = 16
MIN_SIZE = 2 + NONCE_LENGTH
MAX_SIZE = 65507
MAX_PACKET_SIZE = 65575
BUFFER = 4 << 20
SO_RCVBUFFORCE = 33
SO_SNDBUFFORCE = 32

PER_TURN = 256
DONT_FRAGMENT = {socket.AF_INET: (socket.IPPROTO_IP, 10), socket.AF_INET6: (socket.IPPROTO_IPV6, 23)}
PROBE = 3
"""IP_PMTUDISC_PROBE: an option value with which the kernel never fragments packets and ignores its cached path MTU."""

HOP_LIMIT = {
    socket.AF_INET: (socket.IPPROTO_IP, socket.IP_TTL),
    socket.AF_INET6: (socket.IPPROTO_IPV6, socket.IPV6_HOPLIMIT),
}


class Ping:
    """An ICMP echo request and its result. ``reason`` is empty while the request is in flight."""

    __slots__ = ("key", "mtu", "number", "payload", "reason", "received", "reporter", "sent", "stamps", "target")

    def __init__(self, key: Any, target: str, payload: bytes) -> None:
        self.key = key or self
        self.target = target
        self.payload = payload
        self.sent = self.received = timed_sockets.read_clocks()
        self.number = -1
        self.stamps = [0, 0]
        self.reason = ""
        self.reporter = ""
        self.mtu = 0


class PingSocket:
    """An ICMP socket. ``kind`` is "raw" or "ping"."""

    def __init__(
        self, loop: Loop, family: socket.AddressFamily, *, dont_fragment: bool = False, source: str = ""
    ) -> None:
        self._loop = loop
        self._version = icmp_packets.V4 if family == socket.AF_INET else icmp_packets.V6
        self._family = family
        self._sequence = secrets.randbelow(1 << 16)
        self._pending: dict[int, Ping] = {}
        self._numbers: dict[int, Ping] = {}
        self._number = 0
        self.kind, self._socket = _open(family)
        self._has_ip_header = self._version == icmp_packets.V4 and (self.kind == "raw" or sys.platform != "linux")
        try:
            if source:
                bind_source(self._socket, source)
            self._ident = self._set_up(is_bound=bool(source))
            if dont_fragment:
                self._socket.setsockopt(*DONT_FRAGMENT[family], PROBE)
            loop.listen(self._socket.fileno(), self._serve)
        except BaseException:
            self._socket.close()
            raise

    def _set_up(self, *, is_bound: bool) -> int:
        if sys.platform != "linux":
            for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
                with suppress(OSError):  # macOS can refuse sizes near kern.ipc.maxsockbuf
                    self._socket.setsockopt(socket.SOL_SOCKET, option, BUFFER)
            return secrets.randbelow(1 << 16)
        for force, plain in ((SO_RCVBUFFORCE, socket.SO_RCVBUF), (SO_SNDBUFFORCE, socket.SO_SNDBUF)):
            try:
                self._socket.setsockopt(socket.SOL_SOCKET, force, BUFFER)
            except PermissionError:
                self._socket.setsockopt(socket.SOL_SOCKET, plain, BUFFER)
        timed_sockets.enable_timestamps(self._socket, numbered=True)
        if self.kind == "ping":
            timed_sockets.enable_error_queue(self._socket)
            if not is_bound:
                self._socket.bind(("", 0))
            return int(self._socket.getsockname()[1])
        return secrets.randbelow(1 << 16)

    def close(self) -> None:
        """Close the socket."""
        self._loop.stop_listening(self._socket.fileno())
        self._socket.close()

    def send(self, address: Address, size: int, *, hops: int = 0, key: Any = None, nonce: bytes = b"") -> Ping:
        """Send an echo request. After the answer or an error, notify the task that waits for ``key``.

        The default for ``key`` is the returned ping.
        """
        self._sequence = (self._sequence + 1) & 0xFFFF
        sequence = self._sequence
        target = address[1]
        balance = (0xFFFF - sequence).to_bytes(2, "big")
        payload = (balance + (nonce or os.urandom(NONCE_LENGTH))).ljust(size, b"\x00")
        ping = Ping(key, target[0], payload)
        head = struct.pack("!BBHHH", icmp_packets.ECHO[self._version], 0, 0, self._ident, sequence)
        message = head[:2] + icmp_packets.calculate_checksum(head + payload).to_bytes(2, "big") + head[4:] + payload
        control = [(*HOP_LIMIT[self._family], struct.pack("i", hops))] if hops else []
        self._pending[sequence] = self._numbers[self._number] = ping
        ping.number = self._number
        ping.sent = timed_sockets.read_clocks()
        self._number = (self._number + 1) & 0xFFFFFFFF
        if self.kind == "ping":  # else the ICMP error of an earlier packet would make sendmsg fail
            self._socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        try:
            self._socket.sendmsg([message], control, 0, (target[0], 0, *target[2:]))
        except OSError as error:
            self.cancel(ping)
            self._renumber()
            if error.errno == errno.EAGAIN:
                raise ProbeFailed("internal", "the send buffer is full") from error
            raise
        self._read_reports()
        return ping

    def cancel(self, ping: Ping) -> None:
        """Stop waiting for the answer to a request."""
        sequence = 0xFFFF - int.from_bytes(ping.payload[:2], "big")
        if self._pending.get(sequence) is ping:
            del self._pending[sequence]
        if self._numbers.get(ping.number) is ping:
            del self._numbers[ping.number]

    def _renumber(self) -> None:
        """Restart packet numbers at 0, because kernels differ in whether unsent packets get a number."""
        self._read_reports()
        self._numbers.clear()
        self._number = 0
        timed_sockets.enable_timestamps(self._socket)
        timed_sockets.enable_timestamps(self._socket, numbered=True)

    def _serve(self) -> None:
        self._read_reports()
        for _ in range(PER_TURN):
            try:
                message = timed_sockets.receive(self._socket, MAX_PACKET_SIZE)
            except OSError:
                continue  # _read_reports has handled this error
            if message is None:
                return
            data = message.data
            if self._has_ip_header:
                data = icmp_packets.remove_ipv4_header(data)
            self._handle_message(data, message)

    def _handle_message(self, data: bytes, message: timed_sockets.Message) -> None:
        echo = icmp_packets.parse_echo(data, icmp_packets.ECHO_REPLY[self._version])
        if echo is not None:
            ping = self._pending.get(echo.sequence) if echo.ident == self._ident else None
            if ping is not None and message.address[0] == ping.target:
                ping.received = timed_sockets.read_clocks()
                ping.stamps[1] = message.stamp
                self._finish(ping, OK if echo.payload == ping.payload else "reply_garbage", message.address[0])
            return
        error = icmp_packets.parse_error(self._version, data)
        if error is not None and error.protocol in (icmp_packets.ICMP, icmp_packets.ICMPV6):
            self._handle_error(error.original, error.reason, error.mtu, message.address[0], message.stamp)

    def _handle_error(self, original: bytes, reason: str, mtu: int, reporter: str, stamp: int) -> None:
        """Handle an ICMP error. ``original`` is the start of the packet that caused it."""
        request = icmp_packets.parse_echo(original, icmp_packets.ECHO[self._version])
        ping = self._pending.get(request.sequence) if request and request.ident == self._ident else None
        if request is None or ping is None or not ping.payload.startswith(request.payload[:MIN_SIZE]):
            return
        ping.received = timed_sockets.read_clocks()
        ping.stamps[1] = stamp
        ping.mtu = mtu
        self._finish(ping, reason, reporter)

    def _read_reports(self) -> None:
        for _ in range(PER_TURN):
            message = timed_sockets.receive_report(self._socket, MAX_PACKET_SIZE)
            if message is None or message.report is None:
                return
            report = message.report
            if report.reason:
                mtu = report.info if report.reason == "too_big" else 0
                self._handle_error(message.data, report.reason, mtu, report.reporter, message.stamp)
            elif (ping := self._numbers.pop(report.number, None)) is not None:
                ping.stamps[0] = message.stamp

    def _finish(self, ping: Ping, reason: str, reporter: str) -> None:
        ping.reason = reason
        ping.reporter = reporter
        self.cancel(ping)
        self._loop.notify(ping.key, ping)


def _open(family: socket.AddressFamily) -> tuple[str, socket.socket]:
    protocol = icmp_packets.ICMP if family == socket.AF_INET else icmp_packets.ICMPV6
    for kind, style in (("raw", socket.SOCK_RAW), ("ping", socket.SOCK_DGRAM)):
        try:
            return kind, create_socket(family, style, protocol)
        except PermissionError:
            continue
    raise ProbeFailed("not_permitted", "ICMP needs the capability NET_RAW or a group in net.ipv4.ping_group_range")
