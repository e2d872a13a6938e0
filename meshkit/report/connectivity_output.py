"""Convert the result of a connectivity test to text and JSON-ready data."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from meshkit.base.model.federation_state import CheckResult
from meshkit.diagnosis.connectivity.connectivity_results import ConnectivityReport
from meshkit.report import check_output
from meshkit.report.plan_output import describe_change


def plan_as_text(report: ConnectivityReport) -> str:
    """Return a line for each change that the test makes."""
    lines = (f"  {describe_change(change)}" for change in report.changes)
    return "\n".join([f"connectivity test of federation {report.federation}:", *lines])


def as_checks(report: ConnectivityReport) -> list[CheckResult]:
    """Return the steps as checks, with a category for each direction. Those of the scratch namespace come first."""
    return [
        CheckResult(
            category=each.direction or "scratch namespace",
            check=each.step,
            verdict=each.verdict,
            detail=each.detail,
            hint=each.hint,
            code=each.code,
        )
        for each in sorted(report.steps, key=lambda each: bool(each.direction))
    ]


def as_text(report: ConnectivityReport) -> str:
    """Return the steps by direction, a summary and the path of the report."""
    text = check_output.as_text(as_checks(report))
    return f"{text}\nreport: {report.file}" if report.file else text


def as_json(report: ConnectivityReport) -> dict[str, Any]:
    """Return the result as JSON-ready data."""
    return {"passed": report.passed, **asdict(report)}
