"""Hold the latest results of the agent's own probes and of the CronJobs. The metrics and ``/recent`` both read them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from meshkit.base.pod.prometheus import MetricFamily
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.pod import expectations
from meshkit.probes.pod.expectations import ExpectationState, SeriesExpectations
from meshkit.probes.pod.job_results import Job
from meshkit.probes.pod.metrics import Metrics
from meshkit.probes.pod.recent import RecentSeries
from meshkit.probes.pod.schedule import ProbeSchedule
from meshkit.probes.series import Series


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
        return expectations.merge_states(states)

    def list_tolerated(self) -> list[Series]:
        """Return the series whose latest failures an expectation allows."""
        return list(dict.fromkeys(each.series for each in self._list_expectations() if each.is_tolerated))

    def list_families(self, now: float) -> list[MetricFamily]:
        """Return the metrics of all series."""
        of_jobs = {series: metrics for job in reversed(self.jobs) for series, metrics in job.metrics.items()}
        only_of_jobs = [metrics for series, metrics in of_jobs.items() if series not in self._schedule.series]
        return [
            *self.metrics.families(only_of_jobs),
            *expectations.list_families(self.list_states(now), self.list_tolerated()),
        ]

    def _list_expectations(self) -> list[SeriesExpectations]:
        return [*self._expectations.values(), *(each for job in self.jobs for each in job.expectations.values())]
