"""Compare the latest probes of scheduled series with their expectations, for the metrics and the page ``/recent``.

Each expectation looks at a sliding window, which is longer for statistics such as quantiles. If the window doesn't
meet the expectation, the agent counts the probes that miss it, so that a single probe never causes an alert.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from meshkit.base.pod.prometheus import MetricFamily
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.expect import Condition
from meshkit.probes.evaluation.probe_summary import Summary, get_bucket_value, merge_summaries
from meshkit.probes.pod.agent_metrics import get_labels
from meshkit.probes.pod.recent_results import OUTAGE
from meshkit.probes.reasons import INCONCLUSIVE, MISSING_RECORDS, REFUSALS, format_one_line
from meshkit.probes.sample import Series

PARTS = 6
"""Number of parts in which a window moves. A summary for each probe would need too much memory."""


class SlidingWindow:
    """The probes of the last ``span_s`` seconds, but at least ``min_probes``. It moves only when a probe is added."""

    def __init__(self, span_s: float, min_probes: int) -> None:
        self._span_s = span_s
        self._min_probes = min_probes
        self._merged: Summary | None = None
        self.parts: deque[Summary] = deque()

    def add(self, summary: Summary) -> bool:
        """Add a copy of a summary. Return whether it starts a new part."""
        is_new = not self.parts or not 0 <= summary.begin - self.parts[-1].begin < self._span_s / PARTS
        if is_new:
            self.parts.append(Summary(summary.series, summary.begin, summary.width_s))
        self.parts[-1].merge(summary)
        while self._can_drop_oldest():
            self.parts.popleft()
        self._merged = None
        return is_new

    def _can_drop_oldest(self) -> bool:
        age_s = abs(self.parts[-1].begin - self.parts[0].begin)  # the clock can be set back
        return age_s >= self._span_s and sum(part.sent for part in self.parts) - self.parts[0].sent >= self._min_probes

    @property
    def summary(self) -> Summary | None:
        """The summary of the window's probes, or None before the first probe."""
        if self._merged is None:
            self._merged = next(iter(merge_summaries(self.parts).values()), None)
        return self._merged


def _count_misses(condition: Condition, summary: Summary) -> int:
    """Return the number of probes that miss an expectation, for a summary that doesn't meet this expectation."""
    match condition.subject:
        case expect.REACHABLE:
            return summary.failed
        case expect.REFUSED:
            return summary.sent - sum(summary.reasons.get(reason, 0) for reason in REFUSALS)
        case expect.RESOLVES:
            return sum(summary.reasons.get(reason, 0) for reason in MISSING_RECORDS) or summary.sent
        case expect.LOSS:
            lost = summary.failed + summary.resent
            return summary.sent - lost if condition.accepts(1.0) else lost
        case expect.CERTIFICATE:
            return summary.sent
        case _:
            return _count_latencies(condition, summary)


def _count_latencies(condition: Condition, summary: Summary) -> int:
    median_s = summary.median_s
    if median_s is None or expect.LATENCIES[condition.subject](summary) is None:
        return summary.failed
    misses = 0
    for bucket, number in summary.latency.buckets.items():
        value = get_bucket_value(bucket)
        if condition.subject == expect.JITTER:
            value = 2 * abs(value - median_s)  # the largest difference between two probes that deviate this much
        if not condition.accepts(value):
            misses += number
    return misses


# Loss and latency need many probes. Other expectations can be met again soon after a repair.
STATISTICS = frozenset({expect.LOSS, *expect.LATENCIES})
STATISTICS_S = 300.0
STATISTICS_PROBES = 10
OTHERS_S = 60.0


@dataclass(frozen=True)
class ExpectationState:
    """Whether a series meets an expectation. If not, ``detail`` is the observed value.

    ``since`` is the time of the first probe that missed the expectation, in Unix seconds.
    """

    series: Series
    expectation: str
    is_met: bool = True
    detail: str = ""
    since: float = 0.0

    def as_json(self) -> dict[str, Any]:
        """Return an item of ``unmet`` on the page ``/recent``."""
        return {
            "to": self.series.destination,
            "service": self.series.service,
            "probe": self.series.probe,
            "expectation": self.expectation,
            "detail": format_one_line(self.detail),
            "since": round(self.since, 1),
        }


class SeriesExpectations:
    """The expectations of one series. An expectation is unmet only if two probes miss it. Not thread-safe."""

    def __init__(self, series: Series, texts: Iterable[str], *, is_job: bool = False) -> None:
        self.series = series
        self._conditions = [condition for text in texts for condition in expect.parse(text)]
        if not any(condition.covers_failures for condition in self._conditions):
            self._conditions += expect.parse(expect.REACHABLE)
        others = SlidingWindow(0.0 if is_job else OTHERS_S, OUTAGE)
        statistics = others if is_job else SlidingWindow(STATISTICS_S, STATISTICS_PROBES)
        self._windows = {each.text: statistics if each.subject in STATISTICS else others for each in self._conditions}
        self._since: dict[str, float] = {}

    def add(self, summary: Summary) -> None:
        """Add results. Ignore probes that failed because of the agent itself."""
        reasons = {reason: number for reason, number in summary.reasons.items() if reason not in INCONCLUSIVE}
        if not reasons:
            return
        usable = replace(summary, reasons=reasons)
        have_moved = [window.add(usable) for window in set(self._windows.values())]
        if any(have_moved):
            self.evaluate()  # keeps ``since`` correct while no client reads the states

    def evaluate(self) -> list[ExpectationState]:
        """Return the state of each expectation, or an empty list before the first probe."""
        states = [
            self._evaluate(condition, summary)
            for condition in self._conditions
            if (summary := self._windows[condition.text].summary)
        ]
        self._since = {state.expectation: state.since for state in states if not state.is_met}
        return states

    def _evaluate(self, condition: Condition, summary: Summary) -> ExpectationState:
        is_met, observed = condition.evaluate(summary)
        if is_met or _count_misses(condition, summary) < OUTAGE:
            return ExpectationState(self.series, condition.text)
        since = self._since.get(condition.text) or self._find_first_miss(condition)
        return ExpectationState(self.series, condition.text, is_met=False, detail=observed, since=since)

    def _find_first_miss(self, condition: Condition) -> float:
        parts = self._windows[condition.text].parts
        first = next((part for part in parts if not condition.evaluate(part)[0]), parts[0])
        if condition.subject == expect.CERTIFICATE and first.certificate and condition.accepts(math.inf):
            return max(
                first.begin, condition.get_turning_point(first.certificate)
            )  # it can get too old after the probe
        return first.begin

    @property
    def is_tolerated(self) -> bool:
        """Whether an expectation on the loss allows failures, and the latest probes are within its limit.

        A limit that a single failure would exceed, such as 0.1% of 30 probes, allows none.
        """
        covering = [condition for condition in self._conditions if condition.covers_failures]
        summary = self._windows[covering[0].text].summary
        if summary is None or any(condition.subject != expect.LOSS for condition in covering):
            return False
        loss = max(summary.loss or 0.0, 1 / summary.sent)
        return all(condition.accepts(loss) for condition in covering)


def merge_states(states: Iterable[ExpectationState]) -> list[ExpectationState]:
    """Return one state for each series and expectation. If several entries have the same, prefer an unmet one."""
    ordered = sorted(states, key=lambda state: not state.is_met)
    return list({(state.series, state.expectation): state for state in ordered}.values())


def list_families(states: Sequence[ExpectationState], tolerated: Iterable[Series]) -> list[MetricFamily]:
    """Return the metrics of expectations."""
    points = [((*get_labels(state.series), ("expectation", state.expectation)), int(state.is_met)) for state in states]
    return [
        MetricFamily(
            "meshkit_probe_expectation_met", "gauge", "Whether the latest probes meet an expectation.", points
        ),
        MetricFamily(
            "meshkit_probe_failures_tolerated",
            "gauge",
            "1 while an expectation allows the failures of the latest probes.",
            [(get_labels(series), 1) for series in tolerated],
        ),
    ]
