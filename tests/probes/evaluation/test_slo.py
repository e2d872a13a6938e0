"""Test error budgets."""

from __future__ import annotations

from dataclasses import replace

import pytest

from meshkit.api.probe_verdicts import evaluate_objective
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.cli.probe.probe_output import render
from meshkit.probes.evaluation import expect, slo
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Series

SERIES = Series("aks", "db", "db", "tcp")


def window(begin: float = 0, width_s: float = 60, **reasons: int) -> Summary:
    return Summary(SERIES, begin, width_s, reasons)


def create_hour(*windows: Summary) -> ProbeReport:
    return ProbeReport("", 0, 3600, windows, period_s=3600, intervals={SERIES: 10})


@pytest.mark.parametrize(
    ("reasons", "left", "is_met"),
    [
        ({"ok": 1999, "refused": 1}, 0.5, True),
        ({"ok": 999, "refused": 1}, 0, True),
        ({"ok": 997, "refused": 3}, -2, False),
        ({"ok": 10, "no_ports": 10}, 1, True),
        ({"no_ports": 10}, None, False),
    ],
)
def test_budget_decides_the_result(reasons: dict[str, int], left: float | None, *, is_met: bool) -> None:
    found = evaluate_objective(create_hour(window(**reasons)), 99.9)
    assert (found.budgets[0].remaining, found.succeeded) == (left, is_met)


def test_expected_refusals_are_no_failures() -> None:
    only = window(refused=9, ok=1)
    report = replace(create_hour(only), verdicts=expect.evaluate(only, expect.parse("refused")))
    assert evaluate_objective(report, 99).budgets[0].availability == 0.9


def test_no_results_never_meet_an_objective() -> None:
    assert not evaluate_objective(create_hour(), 99).succeeded
    with pytest.raises(MeshkitError, match="found no results"):
        evaluate_objective(replace(create_hour(), intervals={}), 99)


@pytest.mark.parametrize(
    ("windows", "interval_s", "expected_s"),
    [
        pytest.param([window(ok=6), window(600, refused=6)], 10, 3480, id="gap"),
        pytest.param([window(-30, ok=6), window(0, ok=6), window(3590, ok=6)], 10, 3530, id="edges and overlap"),
        pytest.param([window(ok=3, no_ports=3)], 10, 3570, id="faults of the agent"),
        pytest.param([window(0, 900, ok=30)], 10, 3300, id="partly filled merged window"),
        pytest.param([window(0, 20, ok=20), window(2400, 20, ok=20)], 1200, 1200, id="missed CronJob"),
    ],
)
def test_unmeasured_time(windows: list[Summary], interval_s: float, expected_s: float) -> None:
    assert slo.find_unmeasured_s(windows, interval_s, 0, 3600) == pytest.approx(expected_s)


def test_missed_objective_is_not_rounded_up() -> None:
    report = evaluate_objective(create_hour(window(ok=998_999, refused=1001)), 99.9)
    row = render(report, "table", details=False).splitlines()[1]
    assert " ".join(row.split()) == "aks db tcp 99.899% 1,001 of 1,000,000 ✘ -0% 59 min of 1 h"
    assert "59 min of 1 h" in render(report, "html")
    assert "99.899%" in render(report, "junit")


@pytest.mark.parametrize("text", ["", "high", "99,9", "100", "0.999", "-5", "nan", "inf"])
def test_invalid_objective_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="--slo: "):
        slo.parse_objective(text)
