"""Recognize packets that a capture recorded at several points, as ``tcpdump -i any`` does on a node.

A retransmission passes the same point again. A copy appears at a point that has had the packet less often than another.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from dataclasses import dataclass, field
from typing import Any

from meshkit.diagnosis.capture.packet import Point
from meshkit.diagnosis.capture.segment import TcpSegment
from meshkit.diagnosis.capture.stream import distance

MAX_PACKETS = 50_000
MAX_FLOWS = 20_000
MAX_POINTS = 16
WINDOW_NS = 1_000_000_000
"""The longest time between a packet and its copy. Queues can delay a packet between two interfaces."""

INSTANT_NS = 1_000_000
"""The longest time between copies whose interfaces are unknown. TCP doesn't repeat a packet's whole header so soon."""


@dataclass(slots=True)
class _Sightings:
    time_ns: int
    points: list[Point] = field(default_factory=list)


@dataclass(slots=True)
class _Flow:
    """One direction of a connection. Its packets appear at ``first``, and their copies at ``later``."""

    first: Point
    end: int
    time_ns: int
    later: tuple[Point, ...] = ()


class Copies:
    """The latest packets of a capture, with the points at which they appeared."""

    def __init__(self) -> None:
        self._packets: OrderedDict[Hashable, _Sightings] = OrderedDict()
        self._flows: OrderedDict[tuple[Any, ...], _Flow] = OrderedDict()

    def is_copy(self, segment: TcpSegment, point: Point) -> bool:
        """Record a segment, and return whether it has already appeared at another point."""
        ends = (segment.source, segment.source_port, segment.destination, segment.destination_port)
        end = segment.sequence + segment.length
        flow = self._flows.get(ends)
        if flow is None or abs(segment.time_ns - flow.time_ns) > WINDOW_NS:
            flow = _remember(self._flows, ends, _Flow(point, end, segment.time_ns), MAX_FLOWS)
        key = (ends, segment.sequence, segment.acknowledged, segment.flags, segment.window, segment.length, segment.id)
        if self.has_appeared(key, segment.time_ns, point):
            if point != flow.first and point not in flow.later:
                flow.later = (*flow.later[-MAX_POINTS:], point)
            return True
        is_new = distance(end, flow.end) > 0
        if segment.length and point in flow.later and not is_new:
            return True  # the kernel split a large segment between two interfaces
        flow.end = end if is_new else flow.end
        flow.time_ns = segment.time_ns
        return False

    def has_appeared(self, key: Hashable, time_ns: int, point: Point) -> bool:
        """Record the packet that ``key`` identifies, and return whether it has already appeared at another point."""
        seen = self._packets.get(key)
        if seen is None or abs(time_ns - seen.time_ns) > WINDOW_NS or len(seen.points) > MAX_POINTS**2:
            _remember(self._packets, key, _Sightings(time_ns, [point]), MAX_PACKETS)
            return False
        if not point.is_exact and point in seen.points and abs(time_ns - seen.time_ns) < INSTANT_NS:
            return True
        is_copy = seen.points.count(point) < max(map(seen.points.count, set(seen.points)))
        seen.points.append(point)
        seen.time_ns = time_ns
        return is_copy


def _remember(known: OrderedDict[Any, Any], key: object, value: Any, limit: int) -> Any:
    known[key] = value
    known.move_to_end(key)
    if len(known) > limit:
        known.popitem(last=False)
    return value
