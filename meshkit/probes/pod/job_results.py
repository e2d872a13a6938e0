"""Read the results of the schedule's CronJobs from their ConfigMaps. Prometheus can't scrape their short-lived pods."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.prometheus import Labels
from meshkit.probes import packed_schedule
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.expect import HAS_RESULTS
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.pod import config, job_versions
from meshkit.probes.pod.chunks import read_results
from meshkit.probes.pod.config_maps import ConfigMapClient
from meshkit.probes.pod.expectations import ExpectationState, SeriesExpectations
from meshkit.probes.pod.metrics import SeriesMetrics
from meshkit.probes.pod.recent import RecentSeries
from meshkit.probes.pod.schedule import ProbeSchedule, create_schedule
from meshkit.probes.probe_spec import CRON_INTERVALS_S
from meshkit.probes.series import Series

KEPT_JOBS = 12
"""The number of jobs whose outages an agent can record after its own downtime."""
MISSED_JOBS = 2
GRACE_S = 300.0
"""Seconds that a job may take to start and to run, before it counts as missed."""


class Job:
    """The results of one CronJob's current probes. ``known_at`` is when the agent first read these probes."""

    def __init__(self, probes: Sequence[Mapping[str, Any]], interval_s: float, item: Object, known_at: float) -> None:
        self.digest = job_versions.calculate_digest(probes)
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
        begin = job_versions.find_begin(item, self.digest)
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

    def __init__(self, settings: config.ConfigMapSource, api: ConfigMapClient) -> None:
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
        if known is None or known.digest != job_versions.calculate_digest(probes):
            return Job(probes, interval_s, item, known_at=now)
        if (known.version, known.interval_s) != (_get_version(item), interval_s):
            return Job(probes, interval_s, item, known_at=known.known_at)
        return known


def _get_version(item: Object) -> str:
    return str(item.get("metadata", {}).get("resourceVersion", ""))


def merge_labels(schedule: ProbeSchedule, jobs: Sequence[Job]) -> dict[Series, Labels]:
    """Return the user's labels for the series of the agent and of the CronJobs."""
    return {**{series: labels for job in jobs for series, labels in job.schedule.labels.items()}, **schedule.labels}
