"""Convert the report of ``meshkit check --deep`` to text and JSON-ready data."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from meshkit.diagnosis.trace.issues import DoctorReport, Issue
from meshkit.report.formatting import count
from meshkit.report.trace import SIGNS, finding_as_json

DENIED_RESOURCE = re.compile(r'cannot \w+ resource "([^"]+)"')


def as_text(report: DoctorReport) -> str:
    """Return the issues with their fixes as text, most severe first, and a summary."""
    return "\n".join(_lines(report))


def as_json(report: DoctorReport) -> dict[str, Any]:
    """Return the report as JSON-ready data."""
    return {
        "federation": report.federation,
        "healthy": report.healthy,
        "issues": [finding_as_json(issue) | {"paths": list(issue.paths)} for issue in report.issues],
        "traced": list(report.traced),
        "unavailable": dict(report.unavailable),
        "took_s": round(report.took_s, 3),
    }


def _lines(report: DoctorReport) -> Iterator[str]:
    for issue in report.issues:
        yield from _issue(issue)
    if report.unavailable:
        yield "these items could not be checked:"
        yield from _list_unavailable(report)
    warnings = sum(issue.severity == "warning" for issue in report.issues)
    traced = f"{count(len(report.traced), 'path')} traced in {report.took_s:.1f} s"
    incomplete = "" if report.is_complete else "; the result is incomplete"
    yield f"{count(report.errors, 'error')}, {count(warnings, 'warning')}; {traced}{incomplete}"


def _list_unavailable(report: DoctorReport) -> Iterator[str]:
    """Yield a line for each item, but only one for all that lack a permission. The on-call role lacks dozens."""
    denied = {name: found[1] for name, why in report.unavailable if (found := DENIED_RESOURCE.search(why))}
    yield from (f"  {name}: {why}" for name, why in report.unavailable if name not in denied or len(denied) == 1)
    if len(denied) > 1:
        resources = ", ".join(sorted(set(denied.values())))
        yield f"  {len(denied)} items need permissions for {resources}; --output json lists them"


def _issue(issue: Issue) -> Iterator[str]:
    where = f"{issue.datacenter}: " if issue.datacenter else ""
    yield f"{SIGNS[issue.severity]} {where}{issue.code}: {issue.fact}"
    yield f"    evidence: {issue.text}"
    if issue.paths:
        yield f"    paths:    {', '.join(issue.paths)}"
    yield f"    fix:      {issue.fix}"
