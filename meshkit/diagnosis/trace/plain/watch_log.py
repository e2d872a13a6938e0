"""Add up the results of a watch. Its memory doesn't grow with the number of requests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.diagnosis.trace.plain.measurements import summarize_counts
from meshkit.diagnosis.trace.plain.path import Endpoint
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Lookup

MIN_SHARE = 0.001
"""The share of delayed requests from which a watch reports a problem. Healthy networks lose a packet now and then."""
MAX_DEPARTURES = 20


class Phase(StrEnum):
    """A part of a request, with the way in which it is slow."""

    LOOKUP = "lookups lost a query or took more than a second"
    CONNECT = "handshakes needed a retransmission"
    RESPONSE = "TLS handshakes or responses took more than a second"


@dataclass
class Delays:
    """The slow results of one phase. ``is_frequent`` means that they ended the watch."""

    first: datetime
    last: datetime
    count: int = 0
    longest_s: float = 0.0
    is_frequent: bool = False


@dataclass
class Departure:
    """An endpoint whose pod was deleted. ``kept_serving`` is None until a direct request has tested that."""

    endpoint: Endpoint
    time: datetime
    kept_serving: bool | None = None


@dataclass
class WatchLog:
    """The totals of a watch, including the requests of its diagnoses."""

    began: datetime
    ended: datetime
    results: Counter[str] = field(default_factory=Counter)
    failed: int = 0
    opened: int = 0
    has_success: bool = False
    lookups: Counter[str] = field(default_factory=Counter)
    has_lost_query: bool = False
    delays: dict[Phase, Delays] = field(default_factory=dict)
    departures: list[Departure] = field(default_factory=list)

    def add(self, results: Sequence[Attempt | Lookup], now: datetime) -> set[Phase]:
        """Count results, and return the phases that were slow."""
        self.ended = now
        for each in results:
            if isinstance(each, Lookup):
                self.lookups[str(each)] += 1
                self.has_lost_query |= each.has_lost_query
            else:
                self.results[str(each)] += 1
                self.failed += not each.ok
                self.has_success |= each.is_success
                self.opened += each.stage != "connect"
        slow = [delay for each in results for delay in _list_delays(each)]
        for phase, took_s in slow:
            delays = self.delays.setdefault(phase, Delays(now, now))
            delays.last = now
            delays.count += 1
            delays.longest_s = max(delays.longest_s, took_s)
        return {phase for phase, _ in slow}

    def add_departure(self, departure: Departure) -> None:
        """Record a deleted pod, and keep only the latest ones."""
        self.departures = [*self.departures, departure][-MAX_DEPARTURES:]

    def is_slow(self, phase: Phase) -> bool:
        """Return whether a phase was slow often enough to be a problem."""
        delays = self.delays.get(phase)
        return bool(delays and (delays.is_frequent or delays.count >= MIN_SHARE * self._count(phase)))

    def describe_delays(self, phase: Phase) -> str:
        """Return how often and when a phase was slow."""
        delays = self.delays[phase]
        times = " to ".join(dict.fromkeys(f"{each:%H:%M:%S}" for each in (delays.first, delays.last)))
        return f"{delays.count} of {self._count(phase)} {phase} ({times} UTC, up to {delays.longest_s:.1f} s)"

    def describe(self) -> Iterator[str]:
        """Yield the lines of the summary."""
        yield f"{self.began:%H:%M:%S} to {self.ended:%H:%M:%S} UTC: {summarize_counts(self.results)}"
        if self.lookups:
            yield f"lookups: {summarize_counts(self.lookups)}"
        yield from map(self.describe_delays, self.delays)
        yield from (f"{each.time:%H:%M:%S} UTC: {each.endpoint} was deleted" for each in self.departures)

    def _count(self, phase: Phase) -> int:
        return (self.lookups if phase is Phase.LOOKUP else self.results).total()


def _list_delays(result: Attempt | Lookup) -> Iterator[tuple[Phase, float]]:
    if isinstance(result, Lookup):
        if not result.error and (result.has_lost_query or result.took_s > SLOW_RESPONSE_S):
            yield Phase.LOOKUP, result.took_s
    elif result.ok:
        if result.syn_retransmits:
            yield Phase.CONNECT, result.connect_s or 0
        if result.wait_s > SLOW_RESPONSE_S:
            yield Phase.RESPONSE, result.wait_s
