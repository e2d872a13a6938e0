"""Test error budgets."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from meshkit.api.probe_verdicts import NO_REQUESTS, RESENT, evaluate, evaluate_objective
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.cli.probe.probe_output import render
from meshkit.probes import request_windows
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
    assert " ".join(row.split()) == "aks db tcp 99.899% 1,001 of 1,000,000 0 ✘ -0% 59 min of 1 h"
    assert "59 min of 1 h" in render(report, "html")
    assert "99.899%" in render(report, "junit")


def count(*, failed: int) -> Summary:
    return replace(request_windows.create_counts("aks", "shop/web", requests=1000, failed=failed), width_s=60)


def measure(source: str, begin: float, width_s: float, seconds: int) -> Summary:
    return replace(request_windows.create_measured_time(source, seconds), begin=begin, width_s=width_s)


def create_mesh_hour(*requests: Summary, **reasons: int) -> ProbeReport:
    return replace(create_hour(window(**reasons)), federation="mesh", request_windows=requests)


def list_lines(report: ProbeReport) -> list[str]:
    return [" ".join(line.split()) for line in render(report, "table").splitlines()]


@pytest.mark.parametrize(("refused", "failed", "is_met"), [(0, 1, True), (0, 2, False), (2, 0, False)])
def test_probes_and_requests_must_both_meet_the_objective(refused: int, failed: int, *, is_met: bool) -> None:
    report = evaluate_objective(create_mesh_hour(count(failed=failed), ok=1000 - refused, refused=refused), 99.9)
    assert report.succeeded == is_met
    assert ("<failure" not in render(report, "junit")) == is_met


def test_all_formats_show_the_budget_of_requests() -> None:
    requests = count(failed=0), count(failed=6), measure("aks", 0, 3600, 3000), measure("eks", 0, 3600, 0)
    report = evaluate_objective(create_mesh_hour(*requests, ok=6), 99.9)
    assert list_lines(report)[1:4] == [
        "aks db tcp 100.000% 0 of 6 0 100% 59 min of 1 h",
        "aks shop/web real requests 99.700% 6 of 2,000 - ✘ -200% 10 min of 1 h",
        "eks all Services real requests - 0 of 0 - - 1 h of 1 h",
    ]
    assert "6 of 2,000" in render(report, "html")
    assert ",real requests,no,1000,6," in render(report, "csv")
    assert 'classname="aks to shop/web: real requests"' in render(report, "junit")
    document = json.loads(render(report, "json"))
    assert {"service": "shop/web", "counted": 2000, "failed": 6, "is_met": False}.items() <= document["slo"][1].items()
    assert [each["probe"] for each in document["series"]] == ["tcp"]


def test_requests_are_no_probes() -> None:
    report = evaluate(create_mesh_hour(count(failed=1000), ok=6), expect.parse("loss<1%"))
    assert report.succeeded
    for form in ("table", "json", "html", "junit", "csv"):
        assert "shop/web" not in render(report, form)


def test_objective_without_requests_says_so_and_is_met() -> None:
    report = evaluate_objective(create_mesh_hour(measure("aks", 0, 3600, 3600), ok=6), 99.9)
    assert (report.succeeded, report.notes) == (True, (NO_REQUESTS,))


def test_time_before_the_period_hides_no_gap_in_the_requests() -> None:
    windows = [measure("aks", -600, 900, 700), measure("aks", 300, 900, 900)]
    assert request_windows.find_unmeasured_s(windows, 0, 1200) == {"aks": 200}


def test_resent_probes_explain_loss_with_full_availability() -> None:
    lines = list_lines(evaluate_objective(create_hour(replace(window(ok=20), resent=4)), 99.9))
    assert "AVAILABILITY FAILED RESENT" in lines[0]
    assert "100.000% 0 of 20 4 100%" in lines[1]
    assert "20.0% (0 failed, 4 resent)" in lines[3]
    assert f"~ {RESENT}" in lines


@pytest.mark.parametrize("text", ["", "high", "99,9", "100", "0.999", "-5", "nan", "inf"])
def test_invalid_objective_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="--slo: "):
        slo.parse_objective(text)
