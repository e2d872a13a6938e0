"""Test merging findings and checks into issues."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.evidence import healthy
from meshkit.base.model.federation_state import CheckResult, Verdict
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.issues import Checked, DoctorReport, Issue, from_traces, merge_issues
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose

DOWN = {"gateway_ready": 0, "gateway": None}


def down(route: str = "") -> Diagnosis:
    """Return the diagnosis of a path whose destination gateway is down."""
    found = diagnose(seen.closed(seen.with_destination(healthy(), **DOWN)))
    return replace(found, route=route or found.route)


def checked(verdict: Verdict, *codes: str) -> Checked:
    """Return a check with a result."""
    return Checked(
        CheckResult("gateways", "mesh gateways are ready", verdict, "0 of 1", "look", "gateway_not_ready"),
        frozenset(codes),
    )


def test_merge_issues_combines_paths() -> None:
    found = merge_issues([down("a to b"), down("c to b")], [], [])

    assert [(issue.code, issue.paths) for issue in found] == [("gateway_down", ("a to b", "c to b"))]


def test_merge_issues_combines_different_measurements_of_a_clock() -> None:
    traces = [diagnose(seen.with_source(healthy(), skew_s=skew_s)) for skew_s in (300.2, 300.7)]

    assert [issue.code for issue in merge_issues(traces, [], [])] == ["clock_skew"]


def test_merge_issues_sorts_by_severity_and_number_of_paths() -> None:
    harmed = diagnose(seen.with_source(healthy(), gateway_desired=2))
    one = diagnose(changes.critical(healthy()))
    found = merge_issues([harmed, one, down("a to b"), down("c to b")], [], [checked("warn")])

    assert [issue.code for issue in found] == [
        "gateway_down",
        "health_critical",
        "gateway_degraded",
        "gateway_not_ready",
    ]


def test_from_traces_ignores_denied_requests() -> None:
    assert list(from_traces([diagnose(changes.denied("deny")(healthy()))])) == []


def test_from_traces_ignores_suspected_causes_if_there_is_an_error() -> None:
    evidence = changes.views(None, {"instances": (), "sidecars": ()})(healthy())
    evidence = seen.with_proxy(evidence, "source sidecar", clusters={})

    assert [issue.code for issue in from_traces([diagnose(evidence)])] == ["destination_not_registered"]


@pytest.mark.parametrize(
    ("verdict", "codes", "expected"),
    [
        ("fail", (), ["gateway_down", "gateway_not_ready"]),
        ("fail", ("gateway_down",), ["gateway_down"]),
        ("fail", ("gateway_not_known",), ["gateway_down", "gateway_not_ready"]),
        ("warn", (), ["gateway_down", "gateway_not_ready"]),
        ("pass", (), ["gateway_down"]),
        ("skip", (), ["gateway_down"]),
    ],
)
def test_merge_issues_ignores_check_if_a_cause_is_more_exact(
    verdict: Verdict, codes: tuple[str, ...], expected: list[str]
) -> None:
    assert [issue.code for issue in merge_issues([down()], [], [checked(verdict, *codes)])] == expected


@pytest.mark.parametrize(
    ("severity", "healthy"), [("error", False), ("suspected", False), ("warning", True), ("note", True)]
)
def test_report_is_healthy_without_errors(severity: str, healthy: bool) -> None:  # noqa: FBT001 - a column of the table
    issue = Issue("x", "network", "aks", "f", "t", "r", severity)  # type: ignore[arg-type]
    assert DoctorReport("mesh", (issue,), (), (), 1.0).healthy is healthy
