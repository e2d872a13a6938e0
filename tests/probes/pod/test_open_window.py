"""Test result windows while clocks change."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.result_store import OpenWindow
from meshkit.probes.sample import Series

SERIES = Series("aks", "eks", "web", "mesh")


class Clock:
    """A fake wall clock that tests can change, and a fake monotonic clock."""

    def __init__(self) -> None:
        self.wall, self.steady = 1_800_000_010.0, 50.0

    def open(self) -> OpenWindow:
        """Return a window of one minute that uses both clocks."""
        return OpenWindow(60.0, wall=lambda: self.wall, steady=lambda: self.steady)

    def go(self, seconds: float) -> None:
        """Advance both clocks."""
        self.wall += seconds
        self.steady += seconds


def test_window_ends_with_full_minute() -> None:
    clock = Clock()
    window = clock.open()
    assert window.remaining_s == pytest.approx(50)
    window.add([Summary(SERIES, clock.wall, 0.2, {"ok": 1})])
    clock.go(50.1)
    assert window.remaining_s < 0
    window.add([Summary(SERIES, clock.wall, 0.2, {"refused": 1}, skipped=4)])
    (summary,) = window.get_summaries()
    assert (summary.begin, summary.width_s) == (1_800_000_010.0, pytest.approx(50.1))
    assert (summary.reasons, summary.skipped) == ({"ok": 1, "refused": 1}, 4)


@given(st.lists(st.tuples(st.floats(-1e8, 1e8), st.floats(0.01, 200.0)), max_size=30))
def test_clock_changes_do_not_affect_length(steps: list[tuple[float, float]]) -> None:
    clock = Clock()
    window, began = clock.open(), clock.steady
    for jump, passing in steps:
        clock.wall = max(0.0, clock.wall + jump)
        window.add([Summary(SERIES, clock.wall, 0.2, {"ok": 1})])
        clock.go(passing)
        (summary,) = window.get_summaries()
        assert summary.width_s == pytest.approx(clock.steady - began)
