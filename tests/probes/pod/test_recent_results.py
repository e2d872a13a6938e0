"""Test the last results of each series."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.recent_results import COLUMNS, RecentSeries
from meshkit.probes.sample import Sample, Series

SERIES = Series("aks", "eks", "gateway", "network")


def get_row(reasons: Sequence[str], **changes: Any) -> dict[str, Any]:
    """Return the summary after samples at intervals of 10 s.

    The round-trip times are 10 ms, 11 ms and so on.
    """
    recent = RecentSeries()
    for number, reason in enumerate(reasons):
        values = {"phases": {"connect": 0.5}, "rtt_s": 0.01 + number / 1000} | changes
        summary = Summary(SERIES, 1000.0 + 10 * number, 0.2)
        summary.add(Sample(reason, **values))
        recent.add([summary])
    (row,) = recent.get_rows(excluded=())
    return dict(zip(COLUMNS, row, strict=True))


def test_outage_begins_with_first_failure() -> None:
    row = get_row(["ok", "ok", "refused", "timeout_connect"])
    assert (row["failing"], row["since"], row["reason"]) == (2, 1020.0, "timeout_connect")
    assert (row["sent"], row["failed"], row["median_s"]) == (4, 2, 0.0105)


@pytest.mark.parametrize(
    ("failures", "failed"), [pytest.param(1, 1, id="loss"), pytest.param(2, 0, id="an outage that has ended")]
)
def test_outage_is_no_loss(failures: int, failed: int) -> None:
    row = get_row(["ok", *["refused"] * failures, "ok"])
    assert (row["failing"], row["since"], row["reason"], row["failed"]) == (0, 0.0, "", failed)


def test_latency_of_requests_includes_processing() -> None:
    assert get_row(["ok"], phases={"connect": 0.1, "processing": 0.2})["median_s"] == pytest.approx(0.3)


def test_refused_series_and_old_probes_are_omitted() -> None:
    recent = RecentSeries()
    recent.add([Summary(SERIES, 1.0, 0.2, {"refused": 1})])
    assert list(recent.get_rows(excluded={SERIES})) == []
    recent.keep_only([])
    assert list(recent.get_rows(excluded=())) == []


def test_agent_with_late_probes_is_unhealthy() -> None:
    recent = RecentSeries()
    for late in [0] * 38 + [1] * 2:
        recent.add([Summary(SERIES, 1.0, 0.2, {"ok": 1}, late=late)])
    assert recent.unhealthy == ""
    recent.add([Summary(SERIES, 1.0, 0.2, skipped=1)])
    assert recent.unhealthy == "2 of 41 probes started late, 1 skipped"
