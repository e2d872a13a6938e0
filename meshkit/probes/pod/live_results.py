"""Hold the latest results of scheduled probes, and compare them with their expectations.

The metrics and the page ``/recent`` both read these results. Prometheus can't scrape the short-lived pods of CronJobs.
So the agent reads their results from their ConfigMaps, and serves them next to its own.

Each expectation looks at a sliding window, which is longer for statistics such as quantiles. If the window doesn't
meet the expectation, the agent counts the probes that miss it, so that a single probe never causes an alert.
"""

from __future__ import annotations

import json
import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.evaluation import expect, slo
from meshkit.probes.evaluation.expect import HAS_RESULTS, Condition
from meshkit.probes.evaluation.probe_summary import Summary, get_bucket_value, merge_summaries
from meshkit.probes.pod import agent_config, agent_schedule, result_store
from meshkit.probes.pod.agent_metrics import Metrics, SeriesMetrics, get_labels
from meshkit.probes.pod.agent_schedule import ProbeSchedule, create_schedule
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.recent_results import OUTAGE, RecentSeries
from meshkit.probes.pod.result_store import read_results
from meshkit.probes.probe_spec import CRON_INTERVALS_S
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


def _merge_states(states: Iterable[ExpectationState]) -> list[ExpectationState]:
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


KEPT_JOBS = 12
"""The number of jobs whose outages an agent can record after its own downtime."""
MISSED_JOBS = 2
GRACE_S = 300.0
"""Seconds that a job may take to start and to run, before it counts as missed."""


class Job:
    """The results of one CronJob's current probes. ``known_at`` is when the agent first read these probes."""

    def __init__(self, probes: Sequence[Mapping[str, Any]], interval_s: float, item: Object, known_at: float) -> None:
        self.digest = result_store.calculate_job_digest(probes)
        self.interval_s = interval_s
        self.version = _get_version(item)
        self.known_at = known_at
        schedule = create_schedule(probes)
        self.schedule = schedule
        self.recent = RecentSeries()
        self.metrics = {
            series: SeriesMetrics(series, expects_refusal=series in schedule.refused_series)
            for series in schedule.series
        }
        self.expectations = {
            series: SeriesExpectations(series, texts, is_job=True) for series, texts in schedule.expected.items()
        }
        self.latest = {series: deque[Summary](maxlen=KEPT_JOBS) for series in schedule.series}
        self._measured_at: dict[Series, float] = {}
        begin = result_store.find_job_begin(item, self.digest)
        for summary in map(Summary.from_json, read_results(item).summaries):
            if summary.begin >= begin and summary.series in schedule.series:
                self._add(summary)

    def _add(self, summary: Summary) -> None:
        series = summary.series
        self.latest[series].append(summary)
        self.recent.add([summary])
        self.metrics[series].update_gauges(summary)
        if series in self.schedule.mesh_series:
            self.metrics[series].certificate = None  # Consul can renew it long before the next job
        if series in self.expectations:
            self.expectations[series].add(summary)
        if slo.count_probes(summary):
            self._measured_at[series] = summary.begin

    @property
    def has_results(self) -> bool:
        """Whether a job has probed with the current probes."""
        return bool(self._measured_at)

    def check_age(self, now: float) -> Iterator[ExpectationState]:
        """Yield for each series whether one of the last jobs has stored results."""
        for series in self.metrics:
            last = self._measured_at.get(series, self.known_at)
            deadline = last + MISSED_JOBS * self.interval_s + GRACE_S
            if now < deadline:
                yield ExpectationState(series, HAS_RESULTS)
            else:
                detail = f"the CronJob has stored no usable results for {(now - last) / 60:.0f} minutes"
                yield ExpectationState(series, HAS_RESULTS, is_met=False, detail=detail, since=deadline)


class JobSource:
    """Reads the CronJobs' probes and results. It parses a job's results only if they have changed."""

    def __init__(self, settings: agent_config.ConfigMapSource, api: ConfigMapClient) -> None:
        self._settings = settings
        self._api = api
        self._jobs: dict[str, Job] = {}

    def read(self, now: float) -> dict[str, Job]:
        """Return all jobs of the schedule by name. Raise MeshkitError if the API server is unavailable."""
        documents = self._api.find(f"{self._settings.schedule}-jobs").get("data") or {}
        intervals = self._read_intervals() if documents else {}
        jobs = {}
        for file, text in documents.items():
            name = file.removesuffix(".json")
            interval_s = intervals.get(name, max(CRON_INTERVALS_S))
            jobs[name] = self._read_job(name, json.loads(text)["probes"], interval_s, now)
        self._jobs = jobs
        return jobs

    def _read_intervals(self) -> dict[str, float]:
        wanted = agent_schedule.read_document(self._api.find(self._settings.schedule), agent_schedule.WANTED_KEY, "[]")
        return {entry["name"]: float(entry["every_s"]) for entry in json.loads(wanted)}

    def _read_job(self, name: str, probes: Sequence[Mapping[str, Any]], interval_s: float, now: float) -> Job:
        item = self._api.find(f"{self._settings.results}-job-{name}")
        known = self._jobs.get(name)
        if known is None or known.digest != result_store.calculate_job_digest(probes):
            return Job(probes, interval_s, item, known_at=now)
        if (known.version, known.interval_s) != (_get_version(item), interval_s):
            return Job(probes, interval_s, item, known_at=known.known_at)
        return known


def _get_version(item: Object) -> str:
    return str(item.get("metadata", {}).get("resourceVersion", ""))


def merge_labels(schedule: ProbeSchedule, jobs: Sequence[Job]) -> dict[Series, Labels]:
    """Return the user's labels for the series of the agent and of the CronJobs."""
    return {**{series: labels for job in jobs for series, labels in job.schedule.labels.items()}, **schedule.labels}


class LiveResults:
    """The latest results of all scheduled series. Not thread-safe."""

    def __init__(self, source: str) -> None:
        self.metrics = Metrics(source)
        self.recent = RecentSeries()
        self.jobs: Sequence[Job] = ()
        self.waiting_jobs: Sequence[str] = ()
        self._schedule = ProbeSchedule()
        self._expectations: dict[Series, SeriesExpectations] = {}

    def set_schedule(self, schedule: ProbeSchedule) -> None:
        """Use another schedule. Discard the results of changed and deleted probes, which would look current."""
        kept = {series for series in schedule.series if schedule.has_same_probes(series, self._schedule)}
        self._schedule = schedule
        self.recent.keep_only(kept)
        self.metrics.keep_only(kept, schedule.refused_series, schedule.mesh_series)
        self._expectations = {
            series: self._expectations[series] if series in kept else SeriesExpectations(series, texts)
            for series, texts in schedule.expected.items()
        }

    def add(self, summaries: Sequence[Summary]) -> None:
        """Add summaries of single probes."""
        self.recent.add(summaries)
        self.metrics.add(summaries)
        for summary in summaries:
            if summary.series in self._expectations:
                self._expectations[summary.series].add(summary)

    def list_rows(self) -> list[tuple[Any, ...]]:
        """Return one row of ``/recent`` for each series that should succeed."""
        rows = list(self.recent.get_rows(self._schedule.refused_series))
        shown = set(self._schedule.series)
        for job in self.jobs:
            rows += job.recent.get_rows(shown | job.schedule.refused_series)
            shown |= job.schedule.series
        return rows

    def list_states(self, now: float) -> list[ExpectationState]:
        """Return the state of each expectation."""
        states = [state for each in self._list_expectations() for state in each.evaluate()]
        states += [state for job in self.jobs for state in job.check_age(now)]
        return _merge_states(states)

    def list_tolerated(self) -> list[Series]:
        """Return the series whose latest failures an expectation allows."""
        return list(dict.fromkeys(each.series for each in self._list_expectations() if each.is_tolerated))

    def list_families(self, now: float) -> list[MetricFamily]:
        """Return the metrics of all series."""
        of_jobs = {series: metrics for job in reversed(self.jobs) for series, metrics in job.metrics.items()}
        only_of_jobs = [metrics for series, metrics in of_jobs.items() if series not in self._schedule.series]
        return [
            *self.metrics.families(only_of_jobs),
            *list_families(self.list_states(now), self.list_tolerated()),
        ]

    def _list_expectations(self) -> list[SeriesExpectations]:
        return [*self._expectations.values(), *(each for job in self.jobs for each in job.expectations.values())]
