"""Keep the last results of each series, so that a live view and peers see a broken path after two failed probes.

The windows in ``History`` would show the failure too late, because they end once a minute and include earlier
successes.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import Any

from meshkit.probes.evaluation.probe_summary import Summary, describe_delays
from meshkit.probes.sample import Series

# Number of samples for the median latency (LATENCIES) and for the loss (RESULTS). By default, the samples cover 1
# minute and 10 minutes.
LATENCIES = 6
RESULTS = 60

OUTAGE = 2
"""Number of consecutive failures that count as an outage. Fewer failures count as loss."""

STARTS = 300
"""Number of recent calls of ``add`` that show whether the agent is overloaded. These calls cover a minute."""

COLUMNS = ("to", "service", "probe", "at", "sent", "failed", "failing", "since", "reason", "median_s")


@dataclass(slots=True)
class RecentResults:
    """The last samples of a series.

    ``failing`` is the number of failures since the last success, and ``since`` is the time of the first of these
    failures.
    """

    at: float = 0.0
    failing: int = 0
    since: float = 0.0
    reason: str = ""
    results: deque[bool] = field(default_factory=lambda: deque(maxlen=RESULTS))
    latencies: deque[float] = field(default_factory=lambda: deque(maxlen=LATENCIES))

    def add(self, summary: Summary) -> None:
        """Add a summary of samples from a fraction of a second."""
        self.at = summary.begin
        succeeded = summary.sent - summary.failed
        if succeeded and self.failing >= OUTAGE:
            self.results.clear()  # the outage has ended, and its failures are not the path's usual loss
        self.results.extend([True] * succeeded + [False] * summary.failed)
        if succeeded:
            self.failing = 0
            self.since = 0.0
            self.reason = ""
            self.latencies.append(summary.median_s or 0.0)
        elif summary.failed:
            self.since = self.since or summary.begin
            self.failing += summary.failed
            self.reason = summary.main_reason

    def as_row(self, series: Series) -> tuple[Any, ...]:
        """Return the series' values for ``COLUMNS``."""
        failed = len(self.results) - sum(self.results)
        latency = round(median(self.latencies), 6) if self.latencies else None
        counts = round(self.at, 1), len(self.results), failed, self.failing
        return series.destination, series.service, series.probe, *counts, round(self.since, 1), self.reason, latency


class RecentSeries:
    """The last results of all scheduled series. Not thread-safe."""

    def __init__(self) -> None:
        self._results: dict[Series, RecentResults] = {}
        self._starts: deque[tuple[int, int, int]] = deque(maxlen=STARTS)

    def add(self, summaries: Sequence[Summary]) -> None:
        """Add summaries of samples from a fraction of a second."""
        self._starts.append(
            (sum(s.sent for s in summaries), sum(s.late for s in summaries), sum(s.skipped for s in summaries))
        )
        for summary in summaries:
            self._results.setdefault(summary.series, RecentResults()).add(summary)

    def keep_only(self, kept: Collection[Series]) -> None:
        """Remove all series that are not in ``kept``."""
        self._results = {series: results for series, results in self._results.items() if series in kept}

    def get_rows(self, excluded: Collection[Series]) -> Iterator[tuple[Any, ...]]:
        """Yield a row for each series that is not excluded."""
        return (results.as_row(series) for series, results in self._results.items() if series not in excluded)

    @property
    def unhealthy(self) -> str:
        """The numbers of late and skipped probes as text, or an empty string if the agent is healthy."""
        sent, late, skipped = (
            (sum(numbers) for numbers in zip(*self._starts, strict=True)) if self._starts else (0, 0, 0)
        )
        return describe_delays(sent, late, skipped)
