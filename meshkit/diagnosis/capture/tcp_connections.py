"""Follow a TCP connection from its captured segments, with a stream for each direction.

The handshake gives the round-trip times from the capture point to the server (SYN to SYN-ACK) and to the client
(SYN-ACK to ACK). These times are unknown after retransmissions, because the reply could be to either copy (Karn's
algorithm).

A segment that fills a gap counts as out of order if it arrives within a round trip to the sender, which is too early
for a retransmission. The default round-trip time is 3 ms, as in Wireshark (packet-tcp.c, tcp_analyze_seq).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Literal

from meshkit.diagnosis.capture.packet_headers import ACK, FIN, RST, SYN, Address, IcmpError, TcpSegment
from meshkit.diagnosis.capture.pod.captured_packets import Packet
from meshkit.diagnosis.capture.traffic_type import Hello, TrafficType, classify, parse_hello

SEQUENCES = 1 << 32
HALF = 1 << 31
UNKNOWN_TRIP_NS = 3_000_000
MAX_GAPS = 64


def distance(later: int, earlier: int) -> int:
    """Return the difference between two sequence numbers. The difference is negative if ``later`` comes first."""
    return (later - earlier + HALF) % SEQUENCES - HALF


@dataclass(slots=True)
class SequenceGap:
    """A range of missing sequence numbers, and the time at which it was detected."""

    begin: int
    end: int
    noticed_ns: int


@dataclass(slots=True)
class TcpStream:
    """The segments that one side sent. ``bytes`` excludes retransmissions."""

    first: int | None = None
    segments: int = 0
    bytes: int = 0
    retransmissions: int = 0
    out_of_order: int = 0
    zero_windows: int = 0
    mss: int | None = None
    resets: int = 0
    finished: bool = False
    next: int | None = None
    _stopped: bool = False
    _gaps: list[SequenceGap] = field(default_factory=list)

    @property
    def missing(self) -> int:
        """Return the number of bytes that are missing in the captured part of the stream."""
        return sum(distance(gap.end, gap.begin) for gap in self._gaps)

    def starts_after(self, sequence: int) -> bool:
        """Return whether a sequence number precedes the stream. In a long stream, the numbers can have wrapped."""
        return self.first is not None and self.bytes < HALF // 2 and distance(sequence, self.first) < 0

    def take(self, segment: TcpSegment, trip_ns: int | None) -> None:
        """Process a segment. ``trip_ns`` is the round-trip time between the capture point and the segment's sender."""
        self.segments += 1
        flags = segment.flags
        stopped = segment.window == 0 and not flags & (SYN | RST)
        self.zero_windows += stopped and not self._stopped
        self._stopped = stopped
        if flags & SYN:
            self.mss = segment.mss
        if flags & FIN:
            self.finished = True
        if flags & RST:
            self.resets += 1
            return
        size = segment.length + (1 if flags & SYN else 0) + (1 if flags & FIN else 0)
        if self.next is None:
            self.first = segment.sequence
            self.next = (segment.sequence + size) % SEQUENCES
            self.bytes += segment.length
        elif size:
            self._place(segment, size, trip_ns)

    def _place(self, segment: TcpSegment, size: int, trip_ns: int | None) -> None:
        """Count a segment as new, out of order or retransmitted, according to its sequence number."""
        assert self.next is not None  # noqa: S101 - set by the caller
        ahead = distance(segment.sequence, self.next)
        if ahead >= 0:
            if ahead and len(self._gaps) < MAX_GAPS:
                self._gaps.append(SequenceGap(self.next, segment.sequence, segment.time_ns))
            self.next = (segment.sequence + size) % SEQUENCES
            self.bytes += segment.length
            return
        control = segment.flags & (SYN | FIN)
        if ahead == -1 and segment.length <= 1 and not control:
            return  # a keepalive repeats the last byte
        begun = self._fill(segment.sequence, size)
        if begun is None:
            self.retransmissions += 1
        else:
            self.bytes += segment.length
            soon = UNKNOWN_TRIP_NS if trip_ns is None else trip_ns
            if segment.time_ns - begun < soon:
                self.out_of_order += 1
            else:
                self.retransmissions += 1
        beyond = ahead + size
        if beyond > 0:
            self.next = (self.next + beyond) % SEQUENCES
            if begun is None:
                self.bytes += min(beyond, segment.length)

    def _fill(self, sequence: int, size: int) -> int | None:
        """Fill the gap that a segment belongs to.

        Return the time at which the gap was detected, or None if there is no such gap.
        """
        for place, gap in enumerate(self._gaps):
            begin = max(0, distance(sequence, gap.begin))
            end = min(distance(gap.end, gap.begin), distance(sequence, gap.begin) + size)
            if begin >= end:
                continue
            rest = [
                SequenceGap(gap.begin, (gap.begin + begin) % SEQUENCES, gap.noticed_ns),
                SequenceGap((gap.begin + end) % SEQUENCES, gap.end, gap.noticed_ns),
            ]
            self._gaps[place : place + 1] = [part for part in rest if part.begin != part.end]
            return gap.noticed_ns
        return None


State = Literal["opening", "unanswered", "refused", "open", "closed", "reset"]
Direction = Literal["in", "out", ""]
MAX_HELLO = 8192
ANSWER_NS = 1_000_000_000
"""The time in nanoseconds after which a SYN without a response counts as unanswered.

Clients resend SYNs after 1 s (RFC 6298).
"""


@dataclass(slots=True)
class Connection:
    """A TCP connection. ``client`` and ``server`` are the streams that each side sends.

    ``held`` contains the packets until the SNI is known. Held packets are written to a file only if the SNI matches.
    """

    client_address: Address
    client_port: int
    server_address: Address
    server_port: int
    began_ns: int
    ended_ns: int
    pod: str = ""
    direction: Direction = ""
    from_begin: bool = False
    client: TcpStream = field(default_factory=TcpStream)
    server: TcpStream = field(default_factory=TcpStream)
    to_server_ns: int | None = None
    to_client_ns: int | None = None
    reset_by: Literal["client", "server", ""] = ""
    refused: bool = False
    hello: Hello | None = None
    icmp_errors: dict[IcmpError, int] = field(default_factory=dict)
    held: list[Packet] = field(default_factory=list)
    _hello_start: bytes = b""
    _syns: int = 0
    _syn_acks: int = 0
    _syn_ns: int = 0
    _syn_ack_ns: int = 0
    _confirmed: bool = False

    def take(self, segment: TcpSegment, *, by_client: bool) -> None:
        """Process a segment."""
        self.ended_ns = max(self.ended_ns, segment.time_ns)
        if segment.flags & SYN or not self._confirmed:
            self._measure_handshake(segment, by_client=by_client)
        if segment.flags & RST:
            self._reset(by_client=by_client)
        if by_client:
            self.client.take(segment, self.to_client_ns)
            if segment.length:
                self._read_hello(segment)
        else:
            self.server.take(segment, self.to_server_ns)

    @property
    def has_ended(self) -> bool:
        """Return whether the connection was closed or reset."""
        return bool(self.reset_by) or (self.client.finished and self.server.finished)

    def state(self, now_ns: int) -> State:
        """Return the connection's state at ``now_ns``."""
        if self.refused:
            return "refused"
        if self.reset_by:
            return "reset"
        if self.has_ended:
            return "closed"
        if self.from_begin and not self._syn_acks and not self.server.segments:
            has_failed = any(error.reason != "too_big" for error in self.icmp_errors)
            return "unanswered" if has_failed or self._syns > 1 or now_ns - self._syn_ns > ANSWER_NS else "opening"
        return "open"

    @property
    def traffic_type(self) -> TrafficType:
        """Return the connection's purpose, as far as it is known yet."""
        if self.hello:
            return classify(self.hello)
        if not self.from_begin:
            return TrafficType("open before")
        return TrafficType("not tls" if self.client.bytes else "silent")

    @property
    def has_final_name(self) -> bool:
        """Return whether the SNI can't change anymore."""
        is_waiting = bool(self._hello_start) and not (self.hello and self.hello.server_name)
        return (self.client.bytes > 0 and not is_waiting) or not self.from_begin or self.has_ended

    def _measure_handshake(self, segment: TcpSegment, *, by_client: bool) -> None:
        flags = segment.flags
        time_ns = segment.time_ns
        if flags & SYN and by_client:
            self._syns += 1
            self._syn_ns = time_ns
        elif flags & SYN:
            self._syn_acks += 1
            self._syn_ack_ns = time_ns
            if self._syns == self._syn_acks == 1:
                self.to_server_ns = max(0, time_ns - self._syn_ns)
            elif self._syn_acks > 1:
                self.to_server_ns = None
        elif by_client and flags & ACK and self._syn_acks:
            self._confirmed = True
            if self._syn_acks == 1 and not flags & RST:
                self.to_client_ns = max(0, time_ns - self._syn_ack_ns)

    def _reset(self, *, by_client: bool) -> None:
        """Record a reset, unless the connection has already ended.

        Closing a connection with unread data also sends a reset.
        """
        if self.has_ended:
            return
        self.reset_by = "client" if by_client else "server"
        self.refused = not by_client and self.from_begin and not self._syn_acks

    def _read_hello(self, segment: TcpSegment) -> None:
        """Parse the client's first payload as a ClientHello. Add later segments while it is incomplete."""
        if (self.hello and not self._hello_start) or self.client.first is None:
            return
        syn_length = 1 if self.from_begin else 0  # a SYN takes one sequence number
        expected = self.client.first + syn_length + len(self._hello_start)
        payload_begin = segment.sequence + 1 if segment.flags & SYN else segment.sequence
        if (payload_begin - expected) % SEQUENCES == 0:
            payload = self._hello_start + segment.payload
            self.hello = parse_hello(payload)
            can_continue = len(segment.payload) == segment.length and len(payload) < MAX_HELLO
            self._hello_start = payload if self.hello and not self.hello.is_complete and can_continue else b""
