"""Trace the path to a target with TCP or ICMP, and optionally find the path MTU.

Packets with all hop limits are sent at once, and unanswered packets are sent again. Facts are stored immediately, so
that a trace that times out still shows the routers that answered.

TCP needs NET_RAW. All SYNs have the same source port, so that load-balancing routers send them along one path. The
sequence number identifies the hop limit. A bound socket reserves the port, and because it doesn't listen, the kernel
resets connections that the target accepts.

The search for the MTU sends ICMP echo requests that must not be fragmented. A router that drops one should report the
next hop's MTU (RFC 1191, RFC 8201). If it doesn't, the path has an MTU black hole, and connections succeed but hang.
Each dropped packet costs a timeout, so several sizes are tried at once.
"""

from __future__ import annotations

import errno
import os
import secrets
import socket
import struct
import sys
from collections.abc import Callable, Generator
from dataclasses import dataclass
from time import monotonic
from typing import Any, ClassVar

from meshkit.probes.reasons import MTU_BLACK_HOLE, OK, ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport import icmp_packets, timed_sockets
from meshkit.probes.transport.host_names import Address
from meshkit.probes.transport.icmp_sockets import (
    DONT_FRAGMENT,
    HOP_LIMIT,
    MAX_PACKET_SIZE,
    MAX_SIZE,
    NONCE_LENGTH,
    PER_TURN,
    PROBE,
    Ping,
    PingSocket,
)
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Loop, Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.timed_sockets import create_socket

RESET = 4
SYN = 2
ACK = 16
TCP_HEADER_SIZE = 20
FLAGS_OFFSET = 13
TCP_WITH_MSS = struct.Struct("!HHIIBBHHHBBH")
WINDOW = 64240
MSS = 1220
MSS_OPTION = (2, 4, MSS)
"""The option's kind, length and value (RFC 9293, 3.2)."""

DATA_OFFSET = (TCP_WITH_MSS.size // 4) << 4
"""The header's size in 32-bit words, in the upper half of a byte."""


class SynSender:
    """Sends the SYNs of one TCP traceroute. The loop delivers results to ``key``. Close the sender after use."""

    def __init__(self, loop: Loop, address: Address, key: Any) -> None:
        self._loop = loop
        self._key = key
        self._family, self._target = address
        self._version = icmp_packets.V4 if self._family == socket.AF_INET else icmp_packets.V6
        self._base = secrets.randbelow(1 << 31)
        self._pending: dict[int, Ping] = {}
        self._numbers: dict[int, Ping] = {}
        self._sockets: list[socket.socket] = []
        try:
            self._segments, self._errors = self._open()
        except BaseException:
            self.close()
            raise

    def _open(self) -> tuple[socket.socket, socket.socket]:
        reserved = self._keep(socket.socket(self._family, socket.SOCK_STREAM))
        reserved.bind(("", 0))
        self._port = reserved.getsockname()[1]
        icmp = icmp_packets.ICMP if self._version == icmp_packets.V4 else icmp_packets.ICMPV6
        try:
            segments = self._keep(create_socket(self._family, socket.SOCK_RAW, socket.IPPROTO_TCP))
            errors = self._keep(create_socket(self._family, socket.SOCK_RAW, icmp))
        except PermissionError as error:
            raise ProbeFailed("not_permitted", "a TCP trace needs the capability NET_RAW for raw sockets") from error
        segments.connect((self._target[0], 0, *self._target[2:]))
        self._source = segments.getsockname()[0]
        timed_sockets.enable_timestamps(segments, numbered=True)
        timed_sockets.enable_timestamps(errors)
        for endpoint in (segments, errors):
            self._loop.listen(endpoint.fileno(), self._serve)
        return segments, errors

    def _keep(self, endpoint: socket.socket) -> socket.socket:
        self._sockets.append(endpoint)
        return endpoint

    def close(self) -> None:
        """Close the sockets."""
        for endpoint in self._sockets:
            if endpoint.type == socket.SOCK_RAW and hasattr(self, "_errors"):
                self._loop.stop_listening(endpoint.fileno())
            endpoint.close()
        self._sockets = []

    def send(self, hops: int) -> Ping:
        """Send a SYN that routers drop after ``hops`` hops."""
        ping = Ping(self._key, self._target[0], b"")
        sequence = (self._base + len(self._numbers)) & 0xFFFFFFFF
        segment = build_syn(self._family, (self._source, self._port), self._target, sequence)
        self._pending[sequence] = ping
        self._numbers[len(self._numbers)] = ping
        control = [(*HOP_LIMIT[self._family], struct.pack("i", hops))]
        ping.sent = timed_sockets.read_clocks()
        self._segments.sendmsg([segment], control)
        self._read_stamps()
        return ping

    def _read_stamps(self) -> None:
        while (message := timed_sockets.receive_report(self._segments, 0)) is not None:
            if message.report is not None and message.report.number in self._numbers:
                self._numbers[message.report.number].stamps[0] = message.stamp

    def _serve(self) -> None:
        self._read_stamps()
        for endpoint, handle in ((self._segments, self._handle_segment), (self._errors, self._handle_error)):
            for _ in range(PER_TURN):
                if not self._sockets:
                    return  # the last answer ended the trace
                message = timed_sockets.receive(endpoint, MAX_PACKET_SIZE)
                if message is None:
                    break
                data = message.data
                handle(icmp_packets.remove_ipv4_header(data) if self._version == icmp_packets.V4 else data, message)

    def _handle_segment(self, data: bytes, message: timed_sockets.Message) -> None:
        if len(data) < TCP_HEADER_SIZE or message.address[0] != self._target[0]:
            return
        source, target, _, acknowledged = struct.unpack_from("!HHII", data)
        flags = data[FLAGS_OFFSET]
        is_answer = flags & ACK and flags & (SYN | RESET)
        if is_answer and (source, target) == (self._target[1], self._port):
            self._finish((acknowledged - 1) & 0xFFFFFFFF, OK, message)

    def _handle_error(self, data: bytes, message: timed_sockets.Message) -> None:
        icmp_error = icmp_packets.parse_error(self._version, data)
        if (
            icmp_error is None
            or icmp_error.protocol != icmp_packets.TCP
            or len(icmp_error.original) < icmp_packets.HEADER
        ):
            return
        source, target, sequence = struct.unpack_from("!HHI", icmp_error.original)
        if (source, target) == (self._port, self._target[1]):
            self._finish(sequence, icmp_error.reason, message)

    def _finish(self, sequence: int, reason: str, message: timed_sockets.Message) -> None:
        ping = self._pending.pop(sequence, None)
        if ping is not None:
            ping.received = timed_sockets.read_clocks()
            ping.stamps[1] = message.stamp
            ping.reason = reason
            ping.reporter = message.address[0]
            self._loop.notify(self._key, ping)


def build_syn(family: int, source: tuple[str, int], target: tuple[Any, ...], sequence: int) -> bytes:
    """Return a TCP SYN with its checksum, without an IP header."""

    def build(checksum: int) -> bytes:
        ports = source[1], target[1]
        acknowledged = 0
        urgent = 0
        return TCP_WITH_MSS.pack(
            *ports, sequence, acknowledged, DATA_OFFSET, SYN, WINDOW, checksum, urgent, *MSS_OPTION
        )

    # The address of a link-local host may end with its interface, such as %eth0.
    addresses = b"".join(socket.inet_pton(family, host.partition("%")[0]) for host in (source[0], target[0]))
    pseudo_header = addresses + struct.pack("!HH", icmp_packets.TCP, TCP_WITH_MSS.size)
    return build(icmp_packets.calculate_checksum(pseudo_header + build(0)))


MIN_SIZE = {socket.AF_INET: 576, socket.AF_INET6: 1280}
HEADER_SIZES = {socket.AF_INET: 28, socket.AF_INET6: 48}
SIZES_PER_ROUND = 8
MTU_TRIES = 3
MTU_FIRST_WAIT_S = 0.6


def search_mtu(resources: ProbeResources, address: Address) -> Generator[Wait, Any, str]:
    """Return the path MTU as text, with a note if larger packets are dropped without an ICMP error."""
    family = address[0]
    pings = resources.pings(family, dont_fragment=True)
    low = MIN_SIZE[family]
    high = get_link_mtu(address)
    began = monotonic()
    passed, _ = yield from _test_sizes(pings, address, [low], MTU_FIRST_WAIT_S)
    if not passed:
        return "mtu unknown, the target does not answer ICMP echo requests"
    wait_s = min(1.0, 3 * (monotonic() - began) + 0.05)
    highest = high
    sizes = [high]
    named = False
    while low < high:
        passed, hint = yield from _test_sizes(pings, address, sizes, wait_s)
        low = max(low, passed)
        high = min([size - 1 for size in sizes if size > low], default=high)
        sizes = _spread_sizes(low, high)
        if hint is not None:
            named = True
            if low <= hint <= high:  # ignore missing and impossible hints
                high = hint
                sizes = [hint]
    if low < highest and not named:  # retry the largest size before reporting an MTU black hole
        passed, _ = yield from _test_sizes(pings, address, [highest], wait_s)
        low = max(low, passed)
    return f"mtu {low}, {MTU_BLACK_HOLE}" if low < highest and not named else f"mtu {low}"


def _spread_sizes(low: int, high: int) -> list[int]:
    """Return evenly spaced sizes above ``low``, up to ``high``."""
    sizes = {low + (high - low) * part // SIZES_PER_ROUND for part in range(1, SIZES_PER_ROUND + 1)}
    return sorted(sizes - {low})


def _test_sizes(
    pings: PingSocket, address: Address, sizes: list[int], wait_s: float
) -> Generator[Wait, Any, tuple[int, int | None]]:
    """Return the largest size that passed or 0, and the smallest MTU that a router reported.

    Unanswered packets are sent again after half of ``wait_s``, in case they were lost by chance.
    """
    key = object()
    done = dict[int, Ping]()
    sent = list[tuple[int, Ping]]()
    try:
        for left in reversed(range(MTU_TRIES)):
            sent += [
                (size, pings.send(address, size - HEADER_SIZES[address[0]], key=key))
                for size in sizes
                if size not in done
            ]
            until = monotonic() + (wait_s / 2 if left else wait_s)
            while True:
                done |= {size: ping for size, ping in sent if ping.reason}
                if len(done) == len(sizes) or monotonic() >= until:
                    break
                yield WAIT_FOR_KEY, key, until
            if max(sizes) in done:
                break
    finally:
        for _, ping in sent:
            pings.cancel(ping)
    passed = max((size for size, ping in done.items() if ping.reason == OK), default=0)
    return passed, min((ping.mtu for ping in done.values() if ping.reason == "too_big"), default=None)


def get_link_mtu(address: Address) -> int:
    """Return the MTU of this machine's link to an address.

    The kernel reports the MTU when a datagram that is too large is queued but not sent (MSG_MORE).
    """
    if sys.platform != "linux":
        raise ProbeFailed("not_permitted", "the search for the path MTU needs Linux")
    family, target = address
    with create_socket(family, socket.SOCK_DGRAM) as endpoint:
        endpoint.setsockopt(*DONT_FRAGMENT[family], PROBE)
        timed_sockets.enable_error_queue(endpoint)
        endpoint.connect((target[0], 9, *target[2:]))
        try:
            endpoint.send(bytes(MAX_SIZE), socket.MSG_MORE)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:
                raise
            message = timed_sockets.receive_report(endpoint, 0)
            if message is not None and message.report is not None:
                return message.report.info
    return MAX_SIZE + HEADER_SIZES[socket.AF_INET]


METHODS = ("tcp", "icmp")
TRIES = 2
WAIT_S = 1.0
SIZE = 32
MAX_HOPS = 64

Send = Callable[[int], Ping]


@dataclass(frozen=True)
class PathTarget:
    """A host, the port for TCP traces, and whether to find the path MTU with ICMP."""

    host: str
    port: int = 443
    method: str = "tcp"
    max_hops: int = 20
    mtu: bool = False
    mechanism: ClassVar[str] = "path"

    def __post_init__(self) -> None:
        if self.method not in METHODS:
            raise ValueError(f"path: method must be tcp or icmp, not {self.method!r}")
        if not 1 <= self.max_hops <= MAX_HOPS:
            raise ValueError(f"path: max_hops must be from 1 to {MAX_HOPS}, not {self.max_hops}")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Trace the path, then find the MTU."""
        if sys.platform != "linux":
            raise ProbeFailed("not_permitted", "path probes need the raw sockets of Linux")
        address = yield from resources.resolve(record, self.host, self.port)
        record.enter("trace")
        yield from self._trace(resources, record, address)
        if self.mtu:
            record.enter("mtu")
            found = yield from search_mtu(resources, address)
            record.answers = (*(record.answers or ()), found)
        record.leave()

    def _trace(self, resources: ProbeResources, record: Sample, address: Address) -> Generator[Wait, Any, None]:
        key = object()
        if self.method == "tcp":
            syns = SynSender(resources.loop, address, key)
            try:
                yield from self._rounds(record, syns.send, key)
            finally:
                syns.close()
            return
        pings = resources.pings(address[0])
        nonce = os.urandom(NONCE_LENGTH)
        sent = list[Ping]()

        def send(hops: int) -> Ping:
            sent.append(pings.send(address, SIZE, hops=hops, key=key, nonce=nonce))
            return sent[-1]

        try:
            yield from self._rounds(record, send, key)
        finally:
            for ping in sent:
                pings.cancel(ping)

    def _rounds(self, record: Sample, send: Send, key: Any) -> Generator[Wait, Any, None]:
        """Send packets with all hop limits, up to ``TRIES`` times, until the target and all routers have answered."""
        answers: dict[int, Ping] = {}
        end = self.max_hops
        for _ in range(TRIES):
            waiting = {hops: send(hops) for hops in range(1, end + 1) if hops not in answers}
            until = monotonic() + WAIT_S
            while True:
                answers |= {hops: ping for hops, ping in waiting.items() if ping.reason}
                end = min((hops for hops, ping in answers.items() if ping.reason != "ttl_exceeded"), default=end)
                last_answer = max((hops for hops in answers if hops <= end), default=0)
                record.answers = tuple(_format_hop(hops, answers.get(hops)) for hops in range(1, last_answer + 1))
                if all(hops in answers for hops in range(1, end + 1)) or monotonic() >= until:
                    break
                yield WAIT_FOR_KEY, key, until
        last = answers.get(end)
        if last is None or last.reason == "ttl_exceeded":
            raise ProbeFailed("timeout_reply", f"no answer from the target within {self.max_hops} hops")
        if last.reason != OK:
            raise ProbeFailed(last.reason, f"response from {last.reporter} at hop {end}")
        timed_sockets.record_round_trip(record, last.sent, last.stamps[0], last.received, last.stamps[1])


def _format_hop(number: int, ping: Ping | None) -> str:
    """Format a hop as in the output of traceroute."""
    if ping is None:
        return f"{number} *"
    measured = Sample()
    timed_sockets.record_round_trip(measured, ping.sent, ping.stamps[0], ping.received, ping.stamps[1])
    took = "" if measured.rtt_s is None else f" {measured.rtt_s * 1e3:.1f} ms"
    return f"{number} {ping.reporter}{took}"
