"""Define the results of a bandwidth measurement, and decide what limits the rate of each test.

Rates count only the payload, as applications see it.

A window and random loss limit each connection, so more connections reach more. A link limits their sum, and its queue
delays other packets. A full link also drops packets, so retransmissions alone don't show that loss is the limit.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal

from meshkit.base.config.units import format_rate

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


MIN_MEASURED_S = 0.5
BUSY_SHARE = 0.85
WAITED_SHARE = 0.05
WINDOW_SHARE = 0.25
"""With pacing, a sender waits for a window that limits it only part of the time."""

GAIN = 1.25
"""Several connections must reach this multiple of one connection's rate to count as faster."""

CLEAR_GAIN = 2.0
"""A smaller gain also occurs on a full link, because one connection recovers slowly after overflowing the queue."""

LINEAR_SHARE = 0.6
"""Connections with this share of a single connection's rate don't compete for a link."""

MIN_QUEUE_S = 0.005
QUEUE_SHARE = 0.25
QUEUE_QUANTILE = 0.25
"""A queue delays nearly all pings. Lost pings can raise the median, because later ones wait for the retransmission."""

SEGMENT_BITS = 1448 * 8
MATHIS_SHARE = 0.3
"""Loss can explain a rate above this share of MSS / RTT * sqrt(1.5 / p) (Mathis et al., 1997)."""

MIN_LOSSES = 3
"""Fewer retransmissions can be chance, or belong to other traffic of a gateway."""

HEAVY_LOSS = 0.05
"""From this share, timeouts keep the rate far below that formula."""

MAX_IN_FLIGHT = 32 << 20
"""The most bytes that a test leaves in the mesh. Proxies buffer them, and a small gateway could run out of memory."""


@dataclass(frozen=True)
class _Case:
    """A test, and the tests of its direction with one and with several connections, if both are usable."""

    test: Measurement
    single: Measurement | None
    several: Measurement | None
    is_mesh: bool

    @property
    def rate(self) -> float:
        return self.test.bits_per_second or 0.0

    @property
    def rtt_s(self) -> float:
        return self.test.idle.median_s or 0.0

    @property
    def gain(self) -> float | None:
        """Return how many times faster several connections are than one, or None if that is unknown."""
        if self.single and self.several and self.single.bits_per_second:
            gain = (self.several.bits_per_second or 0.0) / self.single.bits_per_second
            return None if gain < GAIN and _find_cpu(self.several) else gain
        return None

    @property
    def is_per_connection(self) -> bool:
        """Return whether the comparison shows that each connection of this test has its own limit."""
        if self.gain is None or not self.several:
            return False
        clear_gain = min(CLEAR_GAIN, (1 + self.several.connections) / 2)
        return self.gain >= max(clear_gain, LINEAR_SHARE * self.test.connections)

    @property
    def queue_s(self) -> float:
        """Return how much the load delays other packets, or 0 if that could be noise."""
        idle_s = self.test.idle.get_quantile(QUEUE_QUANTILE) or 0.0
        added_s = (self.test.loaded.get_quantile(QUEUE_QUANTILE) or 0.0) - idle_s
        return added_s if added_s > max(MIN_QUEUE_S, QUEUE_SHARE * self.rtt_s) else 0.0

    @property
    def comparison(self) -> str:
        """Return the comparison as text, or an empty string."""
        if self.gain is None or not self.several:
            return ""
        return f"{self.several.connections} connections reach {self.gain:.1f} times the rate of one"


def add_limits(tests: Sequence[Measurement], *, is_mesh: bool) -> tuple[Measurement, ...]:
    """Return the tests of one direction with their limits."""
    usable = [each for each in tests if not _is_too_short(each)]
    single = next((each for each in usable if each.connections == 1), None)
    several = next((each for each in usable if each.connections > 1), None)
    return tuple(replace(each, limit=_find_limit(_Case(each, single, several, is_mesh))) for each in tests)


def _find_limit(case: _Case) -> Limit:
    if limit := _find_cap(case) or _find_cpu(case.test):
        return limit
    # One connection hasn't filled the link if several reach much more.
    has_full_queue = case.queue_s > 0 and not (case.test.connections == 1 and case.is_per_connection)
    if has_full_queue:
        return _describe_shared(case)
    if limit := _find_window(case):
        return limit
    if case.gain is not None and not case.is_per_connection:
        return _describe_shared(case)
    return _find_loss(case) or _describe_rest(case)


def _is_too_short(test: Measurement) -> bool:
    return test.bits_per_second is None or (test.is_capped and test.measured_s < MIN_MEASURED_S)


def _find_cap(case: _Case) -> Limit | None:
    if _is_too_short(case.test):
        return Limit("cap", "the test reached its cap on bytes before the rate was steady: raise --max-bytes")
    if case.is_mesh and case.rate / 8 * case.rtt_s > MAX_IN_FLIGHT / 2:
        text = f"meshkit keeps at most {MAX_IN_FLIGHT >> 20} MiB in flight to protect the gateways' memory"
        return Limit("cap", text, is_inferred=True)
    return None


def _find_cpu(test: Measurement) -> Limit | None:
    """Return the busiest program. Buffers can bridge its waits, so TCP must have waited for it, if that is known."""
    evidence = test.evidence
    programs: list[tuple[float, LimitKind, str, float | None]] = [
        (evidence.sender_busy, "sender_cpu", f"the sender in {test.source}", evidence.starved),
        (
            evidence.receiver_busy,
            "receiver_cpu",
            f"the receiver in {test.destination}",
            evidence.receive_window_limited,
        ),
    ]
    programs += [(share, "proxy_cpu", name, None) for name, share in evidence.proxies_busy.items()]
    for share, kind, name, waited in sorted(programs, key=lambda each: -each[0]):
        if share >= BUSY_SHARE and (waited is None or waited >= WAITED_SHARE):
            reason = f"{name} ran or waited for a CPU {min(share, 1):.0%} of the time"
            return Limit(kind, reason, is_inferred=waited is None)
    return None


def _find_window(case: _Case) -> Limit | None:
    evidence = case.test.evidence
    share, name = max(
        (evidence.receive_window_limited or 0.0, f"the receive window (net.ipv4.tcp_rmem in {case.test.destination})"),
        (evidence.send_buffer_limited or 0.0, f"the send buffer (net.ipv4.tcp_wmem in {case.test.source})"),
    )
    if share < WINDOW_SHARE:
        return None
    return Limit("window", _join(f"{name} was full {share:.0%} of the time", _describe_flight(case), case.comparison))


def _find_loss(case: _Case) -> Limit | None:
    share = case.test.evidence.retransmitted
    if not share or not case.rtt_s:
        return None
    possible = SEGMENT_BITS / case.rtt_s * math.sqrt(1.5 / share)
    if share < HEAVY_LOSS and case.rate / case.test.connections < MATHIS_SHARE * possible:
        return None
    reason = _join(_describe_loss(case), case.comparison)
    is_rare = share < HEAVY_LOSS and share * case.rate * case.test.measured_s / SEGMENT_BITS < MIN_LOSSES
    if is_rare and case.test.evidence.receive_window_limited is None:
        return Limit("unknown", f"a window or loss: {reason}; raise --for to see more losses")
    # A link that drops instead of queuing looks the same, unless further connections reach more.
    return Limit("loss", reason, is_inferred=is_rare or not case.is_per_connection)


def _describe_shared(case: _Case) -> Limit:
    queue = f"the load delays most pings by {case.queue_s * 1e3:.0f} ms or more" if case.queue_s else ""
    reason = _join(case.comparison, queue)
    if case.test.evidence.has_unread_proxies:
        return Limit("unknown", f"the link or a proxy's CPU: {reason}")
    has_no_gain = case.gain is not None and case.gain < GAIN
    return Limit("link", reason, is_inferred=not (queue or has_no_gain))


def _describe_rest(case: _Case) -> Limit:
    """Return the limit of a test without a direct sign."""
    if not case.is_per_connection:
        return Limit("unknown", f"no counter explains {format_rate(case.rate)}, and there is no test to compare with")
    if case.test.evidence.retransmitted is None:
        return Limit("unknown", f"a window or loss: {case.comparison}, and a proxy hides the retransmissions")
    return Limit("window", _join(case.comparison, _describe_flight(case), _describe_loss(case)), is_inferred=True)


def _describe_flight(case: _Case) -> str:
    size = case.rate / case.test.connections / 8 * case.rtt_s
    return f"a connection has {size / 1e3:,.0f} kB in flight"


def _describe_loss(case: _Case) -> str:
    sender = f"the mesh gateways of {case.test.source}" if case.is_mesh else "the sender"
    return f"{sender} retransmitted {case.test.evidence.retransmitted:.2%} of the segments"


def _join(*parts: str) -> str:
    return "; ".join(filter(None, parts))
