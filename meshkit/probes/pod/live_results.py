"""Hold the latest results of the agent's own probes and of the CronJobs. The metrics and ``/recent`` both read them.

Prometheus can't scrape the short-lived pods of CronJobs. So the agent reads their results from their ConfigMaps, and
serves them next to its own.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes import packed_schedule
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.expect import HAS_RESULTS
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod import agent_config, live_expectations, result_chunks
from meshkit.probes.pod.agent_metrics import Metrics, SeriesMetrics
from meshkit.probes.pod.agent_schedule import ProbeSchedule, create_schedule
from meshkit.probes.pod.config_map_client import ConfigMapClient
from meshkit.probes.pod.live_expectations import ExpectationState, SeriesExpectations
from meshkit.probes.pod.recent_results import RecentSeries
from meshkit.probes.pod.result_chunks import read_results
from meshkit.probes.probe_spec import CRON_INTERVALS_S
from meshkit.probes.sample import Series

KEPT_JOBS = 12
"""The number of jobs whose outages an agent can record after its own downtime."""
MISSED_JOBS = 2
GRACE_S = 300.0
"""Seconds that a job may take to start and to run, before it counts as missed."""


class Job:
    """The results of one CronJob's current probes. ``known_at`` is when the agent first read these probes."""

    def __init__(self, probes: Sequence[Mapping[str, Any]], interval_s: float, item: Object, known_at: float) -> None:
        self.digest = result_chunks.calculate_job_digest(probes)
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
        begin = result_chunks.find_job_begin(item, self.digest)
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
        wanted = packed_schedule.read(self._api.find(self._settings.schedule), packed_schedule.WANTED, "[]")
        return {entry["name"]: float(entry["every_s"]) for entry in json.loads(wanted)}

    def _read_job(self, name: str, probes: Sequence[Mapping[str, Any]], interval_s: float, now: float) -> Job:
        item = self._api.find(f"{self._settings.results}-job-{name}")
        known = self._jobs.get(name)
        if known is None or known.digest != result_chunks.calculate_job_digest(probes):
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
        return live_expectations.merge_states(states)

    def list_tolerated(self) -> list[Series]:
        """Return the series whose latest failures an expectation allows."""
        return list(dict.fromkeys(each.series for each in self._list_expectations() if each.is_tolerated))

    def list_families(self, now: float) -> list[MetricFamily]:
        """Return the metrics of all series."""
        of_jobs = {series: metrics for job in reversed(self.jobs) for series, metrics in job.metrics.items()}
        only_of_jobs = [metrics for series, metrics in of_jobs.items() if series not in self._schedule.series]
        return [
            *self.metrics.families(only_of_jobs),
            *live_expectations.list_families(self.list_states(now), self.list_tolerated()),
        ]

    def _list_expectations(self) -> list[SeriesExpectations]:
        return [*self._expectations.values(), *(each for job in self.jobs for each in job.expectations.values())]
