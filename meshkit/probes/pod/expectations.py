"""Compare the latest probes of scheduled series with their expectations, for the metrics and the page ``/recent``."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from meshkit.base.pod.prometheus import MetricFamily
from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.expect import Condition
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.pod.metrics import get_labels
from meshkit.probes.pod.misses import count_misses
from meshkit.probes.pod.recent import OUTAGE
from meshkit.probes.pod.sliding_window import SlidingWindow
from meshkit.probes.reasons import INCONCLUSIVE, format_one_line
from meshkit.probes.series import Series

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
        if is_met or count_misses(condition, summary) < OUTAGE:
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
