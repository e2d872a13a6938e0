"""Test the progress output of ``meshkit probe run``."""

from __future__ import annotations

from meshkit.api.probe_runs import ProgressCounter
from meshkit.base.events import Event
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.sample import Sample, Series

WANTED, OTHER = Series("aks", "eks", "shop", "intention"), Series("aks", "eks", "shop", "mesh")


def _window(series: Series, *reasons: str) -> Summary:
    window = Summary(series, 0.0, 1.0)
    for _number, reason in enumerate(reasons):
        window.add(Sample(reason, phases={"connect": 0.01}))
    return window


def test_expected_refusals_are_no_failures() -> None:
    events: list[Event] = []
    count = ProgressCounter(events.append, 6, {WANTED})
    count([_window(WANTED, "denied", "denied", "timeout_connect"), _window(OTHER, "denied", "ok")])
    assert count.text == "5 of 6 probes finished, 2 failed, 2 refused as expected"
    assert len(events) == 1


def test_progress_without_refusals() -> None:
    count = ProgressCounter(lambda _: None, 2)
    count([_window(OTHER, "ok", "ok")])
    assert count.text == "2 of 2 probes finished, 0 failed"
