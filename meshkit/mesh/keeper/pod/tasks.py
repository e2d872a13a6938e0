"""Repeat each task in its own thread, and keep the outcome of its last run."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from meshkit.base.pod import prometheus
from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.log import log_bug, log_event
from meshkit.base.pod.prometheus import MetricFamily

INTERVAL_S = 10.0


class Task(Protocol):
    """Work that the keeper repeats."""

    name: str

    def run(self) -> Iterator[MetricFamily]:
        """Do the work once, and yield its metrics. Metrics from before a ProgramError are served too."""


@dataclass(frozen=True)
class Outcome:
    """The metrics of a run, and why it failed."""

    metrics: tuple[MetricFamily, ...] = ()
    failure: str = ""


class Runner:
    """Runs one task, and logs each new failure and the recovery."""

    def __init__(self, task: Task) -> None:
        self.task = task
        self.outcome = Outcome(failure="not finished yet")

    def repeat(self, stop: threading.Event) -> None:
        """Run the task at once, and then after each interval until ``stop`` is set."""
        self.run_once()
        while not stop.wait(INTERVAL_S):
            self.run_once()

    def run_once(self) -> None:
        """Run the task, and replace the outcome."""
        metrics: list[MetricFamily] = []
        failure = ""
        try:
            for family in self.task.run():
                metrics.append(family)  # noqa: PERF402 - the metrics must outlast an exception
        except ProgramError as error:
            failure = str(error)
        except Exception as error:  # noqa: BLE001 - an unexpected object must not end the thread
            log_bug(self.task.name, error)
            failure = type(error).__name__
        if failure and failure != self.outcome.failure:
            log_event("task_failed", task=self.task.name, error=failure)
        elif self.outcome.failure and not failure:
            log_event("task_works", task=self.task.name)
        self.outcome = Outcome(tuple(metrics), failure)


def create_gauge(name: str, text: str, value: float, **labels: str) -> MetricFamily:
    """Return a gauge with one value. ``text`` is its help."""
    return MetricFamily(name, "gauge", text, [(tuple(labels.items()), value)])


def format_metrics(datacenter: str, runners: Sequence[Runner]) -> str:
    """Return the metrics of all tasks, with the datacenter in the label ``src_cluster``."""
    outcomes = {runner.task.name: runner.outcome for runner in runners}
    failing = [((("task", name),), int(bool(outcome.failure))) for name, outcome in outcomes.items()]
    families = [MetricFamily("meshkit_keeper_task_failing", "gauge", "1 if the task's last run failed.", failing)]
    for outcome in outcomes.values():
        families.extend(outcome.metrics)
    return prometheus.format_metrics(_add_source(family, datacenter) for family in families)


def _add_source(family: MetricFamily, datacenter: str) -> MetricFamily:
    points = [((("src_cluster", datacenter), *labels), value) for labels, value in family.points]
    return replace(family, points=points)
