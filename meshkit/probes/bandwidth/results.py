"""Define the results of a bandwidth measurement. Rates count only the payload, as applications see it."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

LimitKind = Literal["link", "window", "loss", "sender_cpu", "receiver_cpu", "proxy_cpu", "cap", "unknown"]
MESH = "mesh"


@dataclass(frozen=True)
class Latency:
    """The round-trip times of small messages on their own connection."""

    samples_s: Sequence[float] = field(default=(), repr=False)

    def get_quantile(self, share: float) -> float | None:
        """Return the time that this share of the samples doesn't exceed, or None without samples."""
        ordered = sorted(self.samples_s)
        return ordered[max(0, math.ceil(share * len(ordered)) - 1)] if ordered else None

    @property
    def median_s(self) -> float | None:
        """Return the median, or None without samples."""
        return self.get_quantile(0.5)

    @property
    def p99_s(self) -> float | None:
        """Return the 99th percentile, or None without samples."""
        return self.get_quantile(0.99)


@dataclass(frozen=True)
class Evidence:
    """Counters from the time of a test, as shares from 0 to 1. A value is None if meshkit can't observe it.

    ``retransmitted`` and the windows are about the connections between the clusters, never about those to a proxy.
    Busy means running or waiting for a CPU. ``proxies_busy`` has the busiest thread of each proxy that was read.
    """

    sender_busy: float = 0.0
    receiver_busy: float = 0.0
    retransmitted: float | None = None
    receive_window_limited: float | None = None
    send_buffer_limited: float | None = None
    starved: float | None = None
    """How often TCP had nothing left to send."""
    congestion_control: str = ""
    proxies_busy: Mapping[str, float] = field(default_factory=dict)
    has_unread_proxies: bool = False


@dataclass(frozen=True)
class Limit:
    """What limits a rate, and the evidence as text. ``is_inferred`` means that no counter shows it directly."""

    kind: LimitKind = "unknown"
    reason: str = ""
    is_inferred: bool = False


@dataclass(frozen=True)
class Measurement:
    """One test. ``is_capped`` means that it ended early at its cap on bytes, and then the rate can be None."""

    source: str
    destination: str
    connections: int
    bits_per_second: float | None
    measured_s: float
    sent_bytes: int
    is_capped: bool
    idle: Latency
    loaded: Latency
    evidence: Evidence
    limit: Limit = Limit()


@dataclass(frozen=True)
class Verdict:
    """Whether a test meets an expectation, and the observed value."""

    measurement: Measurement
    condition: str
    is_met: bool
    observed: str


@dataclass(frozen=True)
class Direction:
    """The cap of one direction. ``usd_per_gib`` is None if the price is unknown. The run sets the other fields.

    ``route`` is ``mesh``, ``pods``, ``internal`` or ``public``. ``error`` is why the tests didn't finish.
    """

    source: str
    destination: str
    max_bytes: int
    usd_per_gib: float | None
    route: str = ""
    error: str = ""
    hint: str = ""

    def estimate_usd(self, size: int) -> float | None:
        """Return the price of sending this many bytes, or None if it is unknown."""
        return None if self.usd_per_gib is None else self.usd_per_gib * size / (1 << 30)


@dataclass(frozen=True)
class BandwidthReport:
    """The result of ``meshkit probe bandwidth``. A dry run has no measurements. ``prices`` names their origin."""

    federation: str
    directions: tuple[Direction, ...]
    connections: tuple[int, ...]
    test_s: float
    prices: str
    is_dry_run: bool = False
    measurements: tuple[Measurement, ...] = ()
    verdicts: tuple[Verdict, ...] = ()
    notes: tuple[str, ...] = ()

    @property
    def succeeded(self) -> bool:
        """Return whether all tests finished and met all expectations."""
        return not any(each.error for each in self.directions) and all(each.is_met for each in self.verdicts)

    @property
    def max_bytes(self) -> int:
        """Return the cap on the bytes of all tests."""
        return sum(each.max_bytes for each in self.directions)

    @property
    def max_usd(self) -> float | None:
        """Return the estimated price of ``max_bytes``, or None if a price is unknown."""
        return _add([each.estimate_usd(each.max_bytes) for each in self.directions])

    @property
    def sent_bytes(self) -> int:
        """Return the bytes that the finished tests sent."""
        return sum(each.sent_bytes for each in self.measurements)

    @property
    def estimated_usd(self) -> float | None:
        """Return the estimated price of ``sent_bytes``, or None if a price is unknown."""
        by_source = {each.source: each for each in self.directions}
        return _add([by_source[each.source].estimate_usd(each.sent_bytes) for each in self.measurements])


def _add(prices: Sequence[float | None]) -> float | None:
    return None if None in prices else sum(filter(None, prices), 0.0)
