"""Define the properties of links between lab clusters, and apply them to packets.

Each direction of a link has its own delay, jitter, loss, MTU and rate. The ``PacketQueue`` decides whether a packet is
dropped, and when it is delivered. Packets in the same direction stay in order, even with jitter, because TCP treats
reordered packets as lost.
"""

from __future__ import annotations

import heapq
import random
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from meshkit.base.config import units
from meshkit.base.errors import UsageError

# Smallest and largest MTU of a link in bytes. All hosts must accept 576 bytes (RFC 791).
MTU_MINIMUM = 576
MTU_MAXIMUM = 1500

DELAY_MAXIMUM_S = 10.0
UNITS = {"us": 1e-6, "ms": 1e-3, "s": 1.0}


@dataclass(frozen=True)
class Link:
    """Properties of one direction of a link. ``loss`` is a fraction from 0 to 1, and ``mtu`` is in bytes."""

    delay_s: float = 0.0
    jitter_s: float = 0.0
    loss: float = 0.0
    mtu: int = 1500
    cut: bool = False
    mtu_blackhole: bool = False
    """Whether packets that exceed the MTU are dropped without an ICMP error."""

    rate: float = 0.0
    """Bandwidth in bits per second, including IP headers. 0 is unlimited."""


@dataclass(frozen=True)
class LinkChange:
    """New values for properties of a link. None keeps a property's current value."""

    delay_s: float | None = None
    jitter_s: float | None = None
    loss: float | None = None
    mtu: int | None = None
    cut: bool | None = None
    mtu_blackhole: bool | None = None
    rate: float | None = None

    def applied(self, link: Link) -> Link:
        """Return a copy of ``link`` with the new values."""
        parts: dict[str, Any] = {key: value for key, value in vars(self).items() if value is not None}
        return replace(link, **parts)


def parse_delay(text: str, option: str = "--delay") -> float:
    """Return a delay such as ``35ms`` in seconds, or raise UsageError."""
    if text.strip() == "0":
        return 0.0
    match = re.fullmatch(r"(\d+(?:\.\d+)?)(us|ms|s)", text.strip())
    seconds = float(match[1]) * UNITS[match[2]] if match else -1.0
    if not 0 <= seconds <= DELAY_MAXIMUM_S:
        raise UsageError(
            f"{option}: invalid delay: {text!r}", hint="use a number with a unit, up to 10s: 500us, 35ms or 0.2s"
        )
    return seconds


def parse_loss(text: str) -> float:
    """Return a loss such as ``0.1%`` or ``0.001`` as a fraction, or raise UsageError."""
    match = re.fullmatch(r"(\d+(?:\.\d+)?)(%?)", text.strip())
    if match:
        fraction = float(match[1]) / 100 if match[2] else float(match[1])
        if fraction <= 1:
            return fraction
    raise UsageError(f"invalid packet loss: {text!r}", hint="use a percentage or a fraction: 0.1% or 0.001")


def parse_rate(text: str) -> float:
    """Return a rate such as ``40mbit`` in bits per second, or 0 for ``off``. Raise UsageError if it is invalid."""
    if text.strip() in {"off", "0"}:
        return 0.0
    try:
        return units.parse_rate(text)
    except UsageError as error:
        raise UsageError(error.message, hint=f"{error.hint}. To remove the limit, use: --rate off") from error


def parse_mtu(text: str) -> int:
    """Return an MTU such as ``1400`` as a number of bytes, or raise UsageError."""
    mtu = int(text) if text.strip().isdigit() else 0
    if not MTU_MINIMUM <= mtu <= MTU_MAXIMUM:
        raise UsageError(f"invalid MTU: {text!r}", hint=f"use a number from {MTU_MINIMUM} to {MTU_MAXIMUM}")
    return mtu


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
