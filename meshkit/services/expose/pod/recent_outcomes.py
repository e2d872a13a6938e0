"""Follow how the recent requests of callers have ended, from the results in the record."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from meshkit.services.expose.pod.proxy_view import Import
from meshkit.services.expose.pod.record_format import Outcome, Side, Stage
from meshkit.services.expose.pod.status_page import Outcomes

MIN_REQUESTS = 10
MIN_PERIOD_S = 22.0
MAX_PERIOD_S = 60.0
"""Recent requests are those of the shortest period between these limits that has MIN_REQUESTS."""


class Result(NamedTuple):
    """One way in which requests have ended. It has no text of a caller. ``datacenter`` may be unknown."""

    side: Side
    datacenter: str
    outcome: Outcome
    stage: Stage
    status: int
    reason: str

    @property
    def is_failure(self) -> bool:
        """Return whether the caller got no usable response."""
        return self.outcome in ("failed", "abandoned")


Results = Mapping[str, Counter[Result]]
"""The number of requests with each result, by port."""


class Failures(NamedTuple):
    """A port's failed and abandoned requests of the last minute, without those that callers have caused."""

    number: int
    latest_at: float
    """The monotonic time of the latest one."""
    most_common: Result


class Period(NamedTuple):
    """The results between two readings, and the TCP connections that have opened, because they may stay open."""

    began: float
    ended: float
    results: Counter[Result]
    opened: int
    datacenters: Collection[str]
    """The datacenters that got requests and had no known problem at the period's end."""


class PortHistory:
    """The last minute of an imported port. Its outcomes cover only the datacenters that get requests now."""

    def __init__(self) -> None:
        self._periods: Sequence[Period] = ()

    def add(self, period: Period) -> None:
        """Add the newest period."""
        self._periods = (period, *(each for each in self._periods if period.ended - each.ended <= MAX_PERIOD_S))

    def has_problems(self) -> bool:
        """Return whether any request has failed or was slow. This is much quicker than ``summarize``."""
        return any(result.outcome != "ok" for each in self._periods for result in each.results)

    def summarize(self) -> Outcomes:
        """Return the recent outcomes."""
        current = set(self._periods[0].datacenters)
        recent = Counter[Result]()
        opened = 0
        period_s = 0.0
        for period, before in pairwise(self._periods):
            if max(recent.total(), opened) >= MIN_REQUESTS and period_s >= MIN_PERIOD_S:
                break
            used = current.intersection(period.datacenters, before.datacenters)
            if used:
                used.add("")
            recent.update({each: count for each, count in period.results.items() if each.datacenter in used})
            opened += period.opened
            period_s += period.ended - period.began
        failures = Counter({each: count for each, count in recent.items() if each.is_failure})
        return Outcomes(
            requests=max(recent.total(), opened),
            failed=failures.total(),
            unanswered=sum(count for each, count in failures.items() if each.outcome == "abandoned"),
            by_callers=sum(count for each, count in failures.items() if each.stage == "caller"),
            slow=sum(count for each, count in recent.items() if each.outcome == "slow"),
            period_s=round(period_s, 1),
            reason=failures.most_common(1)[0][0].reason if failures else "",
        )

    def find_failures(self) -> Failures | None:
        """Return the failures in all datacenters, also in those with a known problem."""
        found = Counter[Result]()
        latest_at = 0.0
        for period in reversed(self._periods):
            for result, count in period.results.items():
                if result.is_failure and result.stage != "caller":
                    found[result] += count
                    latest_at = period.ended
        return Failures(found.total(), latest_at, found.most_common(1)[0][0]) if found else None


class OutcomeTracker:
    """The histories of all imported ports."""

    def __init__(self, now: float) -> None:
        self._histories: Mapping[str, PortHistory] = {}
        self._counters = Counter[str]()
        self._read_at = now

    def add(
        self, ports: Sequence[tuple[Import, Sequence[str]]], results: Results, counters: Mapping[str, int], now: float
    ) -> None:
        """Add the relay's totals of connections. Each port comes with the datacenters whose responses reach callers."""
        increases = Counter(counters) - self._counters
        self._counters = Counter(counters)
        self._histories = {port["key"]: self._histories.get(port["key"]) or PortHistory() for port, _ in ports}
        for port, datacenters in ports:
            key = port["key"]
            own = Counter(
                {each: count for each, count in results.get(key, Counter()).items() if each.side == "calling"}
            )
            opened = sum(increases[f"to.{key}.{name}"] for name in datacenters)
            period = Period(self._read_at, now, own, opened, datacenters)
            self._histories[key].add(period)
        self._read_at = now

    def summarize(self) -> dict[str, Outcomes]:
        """Return the outcomes of the ports with recent failed or slow requests."""
        found = {key: history.summarize() for key, history in self._histories.items() if history.has_problems()}
        return {key: outcomes for key, outcomes in found.items() if outcomes["failed"] or outcomes["slow"]}

    def find_failures(self) -> dict[str, Failures]:
        """Return the ports with failures in the last minute."""
        return {key: found for key, history in self._histories.items() if (found := history.find_failures())}
