"""Add the metrics and labels of earlier releases to an agent's metrics."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from meshkit.probes.agent.metrics import Labels, MetricFamily

RENAMED = {
    "meshkit_agent_unhealthy": ("meshkit_agent_sick", {}),
    "meshkit_probes_resent_total": ("meshkit_packets_resent_total", {}),
    "meshkit_results_dropped_total": ("meshkit_results_left_out_total", {}),
    "meshkit_target_status": ("meshkit_probe_standing", {"state": "standing"}),
}
"""The old name of a metric, and the old names of its labels."""

LABELS = {"meshkit_agent_failures_total": ("task", "chore", {"peers": "views"})}
"""Metrics that kept their name: a label, its old name, and its old values."""

ZERO = {
    "meshkit_samples_dropped_total": "meshkit_prober_restarts_total",
    "meshkit_series_left_out": "meshkit_prober_up",
}
"""Metrics for losses that can't happen anymore, each with a metric that has the same type and labels."""


def add_old_metrics(families: Iterable[MetricFamily]) -> Iterator[MetricFamily]:
    """Yield all metrics with their old labels added, and the old metrics."""
    for family in families:
        yield replace(family, points=[(_add_label(family.name, labels), value) for labels, value in family.points])
        if family.name in RENAMED:
            name, old = RENAMED[family.name]
            points = [(tuple((old.get(k, k), v) for k, v in labels), value) for labels, value in family.points]
            yield replace(family, name=name, help=f"Old name of {family.name}.", points=points)
        for name in (name for name, like in ZERO.items() if like == family.name):
            yield replace(family, name=name, help="Always 0.", points=[(labels, 0) for labels, _ in family.points])


def _add_label(metric: str, labels: Labels) -> Labels:
    if metric not in LABELS:
        return labels
    name, old, values = LABELS[metric]
    value = dict(labels)[name]
    return (*labels, (old, values.get(value, value)))
