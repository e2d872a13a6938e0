"""Apply the delay, jitter, loss and rate of links to packets.

Packets in the same direction of a link stay in order, even with jitter, because TCP treats reordered packets as lost.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Iterator
from dataclasses import dataclass

from meshkit.lab.wan.link import Link

QUEUE_LIMIT = 20_000
"""Maximum number of packets in flight in one direction of a link. Further packets are dropped."""

BUFFER_S = 0.05
"""Smallest buffer before a link with a rate, as the time to send its content. It grows to one round trip (RFC 3439)."""


@dataclass
class Direction:
    """One direction of a link, with its properties."""

    link: Link
    last_due: float = 0.0
    in_flight: int = 0
    busy_until: float = 0.0


class PacketQueue:
    """Packets in flight, sorted by the time of their delivery."""

    def __init__(self, rng: random.Random | None = None) -> None:
        self._rng = rng or random.SystemRandom()
        self._heap: list[tuple[float, int, Direction, int, bytes]] = []
        self._sequence = 0

    def add(self, direction: Direction, packet: bytes, device: int, now: float) -> None:
        """Schedule the delivery of a packet to ``device``, or drop the packet, depending on the link's properties."""
        link = direction.link
        is_lost = link.loss and self._rng.random() < link.loss
        if link.cut or is_lost or direction.in_flight >= QUEUE_LIMIT:
            return
        if link.rate:
            if direction.busy_until - now > max(BUFFER_S, 2 * link.delay_s):
                return
            now = max(now, direction.busy_until) + len(packet) * 8 / link.rate
            direction.busy_until = now
        jitter = self._rng.uniform(-link.jitter_s, link.jitter_s) if link.jitter_s else 0.0
        due = max(now + max(link.delay_s + jitter, 0.0), direction.last_due)
        direction.last_due = due
        direction.in_flight += 1
        self._sequence += 1
        heapq.heappush(self._heap, (due, self._sequence, direction, device, packet))

    def next_due(self) -> float | None:
        """Return the time of the next delivery in seconds, or None if no packets are in flight."""
        return self._heap[0][0] if self._heap else None

    def due(self, now: float) -> Iterator[tuple[int, bytes]]:
        """Remove all packets whose delivery is due from the queue, and yield each packet with its target device."""
        while self._heap and self._heap[0][0] <= now:
            _, _, direction, device, packet = heapq.heappop(self._heap)
            direction.in_flight -= 1
            if not direction.link.cut:
                yield device, packet
