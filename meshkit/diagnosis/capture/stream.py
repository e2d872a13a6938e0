"""Follow one direction of a TCP connection and count retransmissions.

A segment that fills a gap counts as out of order if it arrives within a round trip to the sender, which is too early
for a retransmission. The default round-trip time is 3 ms, as in Wireshark (packet-tcp.c, tcp_analyze_seq).
"""

from __future__ import annotations

from dataclasses import dataclass, field

from meshkit.diagnosis.capture.segment import FIN, RST, SYN, TcpSegment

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
