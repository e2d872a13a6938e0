"""Send TCP SYNs with different hop limits, and receive the answers. Needs NET_RAW.

All SYNs have the same source port, so that load-balancing routers send them along one path. The sequence number
identifies the hop limit. A bound socket reserves the port, and because it doesn't listen, the kernel resets connections
that the target accepts.
"""

from __future__ import annotations

import secrets
import socket
import struct
from typing import Any

from meshkit.probes.reasons import OK, ProbeFailed
from meshkit.probes.transport import packet_timestamps, packets
from meshkit.probes.transport.icmp_sockets import HOP_LIMIT, MAX_PACKET_SIZE, PER_TURN, Ping
from meshkit.probes.transport.loop import Loop
from meshkit.probes.transport.names import Address
from meshkit.probes.transport.sockets import create_socket

RESET = 4
SYN = 2
ACK = 16
HEADER = 20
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
        self._version = packets.V4 if self._family == socket.AF_INET else packets.V6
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
        icmp = packets.ICMP if self._version == packets.V4 else packets.ICMPV6
        try:
            segments = self._keep(create_socket(self._family, socket.SOCK_RAW, socket.IPPROTO_TCP))
            errors = self._keep(create_socket(self._family, socket.SOCK_RAW, icmp))
        except PermissionError as error:
            raise ProbeFailed("not_permitted", "a TCP trace needs the capability NET_RAW for raw sockets") from error
        segments.connect((self._target[0], 0, *self._target[2:]))
        self._source = segments.getsockname()[0]
        packet_timestamps.enable(segments, numbered=True)
        packet_timestamps.enable(errors)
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
        ping.sent = packet_timestamps.read_clocks()
        self._segments.sendmsg([segment], control)
        self._read_stamps()
        return ping

    def _read_stamps(self) -> None:
        while (message := packet_timestamps.receive_report(self._segments, 0)) is not None:
            if message.report is not None and message.report.number in self._numbers:
                self._numbers[message.report.number].stamps[0] = message.stamp

    def _serve(self) -> None:
        self._read_stamps()
        for endpoint, handle in ((self._segments, self._handle_segment), (self._errors, self._handle_error)):
            for _ in range(PER_TURN):
                if not self._sockets:
                    return  # the last answer ended the trace
                message = packet_timestamps.receive(endpoint, MAX_PACKET_SIZE)
                if message is None:
                    break
                data = message.data
                handle(packets.remove_ipv4_header(data) if self._version == packets.V4 else data, message)

    def _handle_segment(self, data: bytes, message: packet_timestamps.Message) -> None:
        if len(data) < HEADER or message.address[0] != self._target[0]:
            return
        source, target, _, acknowledged = struct.unpack_from("!HHII", data)
        flags = data[FLAGS_OFFSET]
        is_answer = flags & ACK and flags & (SYN | RESET)
        if is_answer and (source, target) == (self._target[1], self._port):
            self._finish((acknowledged - 1) & 0xFFFFFFFF, OK, message)

    def _handle_error(self, data: bytes, message: packet_timestamps.Message) -> None:
        icmp_error = packets.parse_error(self._version, data)
        if icmp_error is None or icmp_error.protocol != packets.TCP or len(icmp_error.original) < packets.HEADER:
            return
        source, target, sequence = struct.unpack_from("!HHI", icmp_error.original)
        if (source, target) == (self._port, self._target[1]):
            self._finish(sequence, icmp_error.reason, message)

    def _finish(self, sequence: int, reason: str, message: packet_timestamps.Message) -> None:
        ping = self._pending.pop(sequence, None)
        if ping is not None:
            ping.received = packet_timestamps.read_clocks()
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
    pseudo_header = addresses + struct.pack("!HH", packets.TCP, TCP_WITH_MSS.size)
    return build(packets.calculate_checksum(pseudo_header + build(0)))
