"""Keep and format the metrics of each task's last run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Protocol

from meshkit.base.pod import prometheus
from meshkit.base.pod.pod_tasks import Task, count_failures
from meshkit.base.pod.prometheus import MetricFamily

INTERVAL_S = 10.0


class KeeperWork(Protocol):
    """Work that the keeper repeats."""

    name: str

    def run(self) -> Iterator[MetricFamily]:
        """Do the work once, and yield its metrics. Metrics from before a ProgramError are served too."""


class KeeperTask(Task):
    """A task with the metrics of its last run. It counts as failing until its first success."""

    def __init__(self, work: KeeperWork) -> None:
        super().__init__(work.name, lambda: self._collect(work), INTERVAL_S)
        self.failure = "not finished yet"
        self.metrics: Sequence[MetricFamily] = ()

    def _collect(self, work: KeeperWork) -> None:
        metrics = []
        try:
            for family in work.run():
                metrics.append(family)  # noqa: PERF402 - the metrics must outlast an exception
        finally:
            self.metrics = metrics


def create_gauge(name: str, text: str, value: float, **labels: str) -> MetricFamily:
    """Return a gauge with one value. ``text`` is its help."""
    return MetricFamily(name, "gauge", text, [(tuple(labels.items()), value)])


def format_metrics(datacenter: str, tasks: Sequence[KeeperTask]) -> str:
    """Return the metrics of all tasks, with the datacenter in the label ``src_cluster``."""
    failing = [((("task", task.name),), int(bool(task.failure))) for task in tasks]
    families = [
        MetricFamily("meshkit_keeper_task_failing", "gauge", "1 if the task's last run failed.", failing),
        count_failures("meshkit_keeper_failures_total", tasks),
    ]
    for task in tasks:
        families.extend(task.metrics)
    return prometheus.format_metrics(_add_source(family, datacenter) for family in families)


def _add_source(family: MetricFamily, datacenter: str) -> MetricFamily:
    points = [((("src_cluster", datacenter), *labels), value) for labels, value in family.points]
    return replace(family, points=points)
