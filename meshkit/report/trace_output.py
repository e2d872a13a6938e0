"""Convert the diagnoses of ``meshkit trace`` and the report of ``meshkit check --deep`` to text and JSON-ready data.

A diagnosis shows one path, with a line for each hop, the verdict, and the cause with its fix. The deep check traces
all paths, so its report lists only the issues, most severe first. Findings and issues share their signs and fields.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any

from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult
from meshkit.diagnosis.trace.issues import DoctorReport, Issue
from meshkit.report.formatting import count, format_duration

SIGNS = (
    dict.fromkeys(("healthy", "passes"), "✔")
    | dict.fromkeys(("broken", "error", "suspected"), "✘")
    | dict.fromkeys(("degraded", "warning"), "!")
    | {"not reached": "·", "note": "·", "unknown": "?"}
)
"""The sign of each verdict and severity."""

VERDICTS = {
    "healthy": "healthy",
    "degraded": "working, but with a problem",
    "broken": "broken",
    "unknown": "no request succeeded",
}
LIMITS = {
    "proxy": "healthy as far as tested: a proxy responds, but the application was not tested",
    "connection": "healthy as far as tested: connections open, but the application was not tested",
}
"""The headlines of healthy paths on which the application didn't respond."""

DENIED_RESOURCE = re.compile(r'cannot \w+ resource "([^"]+)"')


def describe_verdict(diagnosis: Diagnosis) -> str:
    """Return the verdict in words, with the limit of the test."""
    if diagnosis.verdict == "unknown" and diagnosis.limit:
        return diagnosis.limit
    if diagnosis.verdict == "healthy":
        is_untrusted = any(each.code == "tls_untrusted" for each in diagnosis.other_findings)
        condition = ", if the application trusts the server's private CA" if is_untrusted else ""
        if diagnosis.limit:
            return f"healthy as far as tested{condition}: {diagnosis.limit}"
        return LIMITS.get(diagnosis.tested, VERDICTS["healthy"] + condition)
    if diagnosis.via and diagnosis.tested == "nothing" and not diagnosis.cause and not diagnosis.first_broken:
        return "not tested; the objects show no cause"
    return VERDICTS[diagnosis.verdict]


def as_text(diagnosis: Diagnosis, *, verbose: bool = False) -> str:
    """Return a diagnosis as text: a line for each hop, the verdict, and the cause with its fix.

    Observations are included with ``verbose``, or if no cause explains a failure.
    """
    return "\n".join(_lines(diagnosis, verbose=verbose))


def as_json(diagnosis: Diagnosis) -> dict[str, Any]:
    """Return a diagnosis as JSON-ready data. The cause and times can be null."""
    plain = {
        "via": diagnosis.via,
        "candidates": list(diagnosis.candidates),
        "log_lines": list(diagnosis.log_lines),
        "watch": list(diagnosis.watch),
    }
    return {
        "route": diagnosis.route,
        "verdict": diagnosis.verdict,
        "tested": diagnosis.tested,
        "limit": diagnosis.limit,
        "first_broken": diagnosis.first_broken,
        "cause": finding_as_json(diagnosis.cause) if diagnosis.cause else None,
        "hops": [asdict(hop) for hop in diagnosis.hops],
        "other_findings": [finding_as_json(other) for other in diagnosis.other_findings],
        "observations": list(diagnosis.observations),
        "unavailable": dict(diagnosis.unavailable),
        "differences": list(diagnosis.differences),
        "recent_changes": list(diagnosis.recent_changes),
        "recent_outages": list(diagnosis.recent_outages),
        "tag": diagnosis.tag,
        "took_s": round(diagnosis.took_s, 3),
        **(plain if diagnosis.via else {}),
    }


def finding_as_json(found: Finding | Issue) -> dict[str, Any]:
    """Return a finding or an issue as JSON-ready data."""
    return {
        "code": found.code,
        "severity": found.severity,
        "hop": found.hop,
        "datacenter": found.datacenter,
        "fact": found.fact,
        "evidence": found.text,
        "fix": found.fix,
    }


def _lines(diagnosis: Diagnosis, *, verbose: bool) -> Iterator[str]:
    yield diagnosis.route
    width = max(len(hop.hop) for hop in diagnosis.hops)
    yield from (_hop(hop, width) for hop in diagnosis.hops)
    yield ""
    yield _verdict(diagnosis)
    if diagnosis.cause:
        yield f"  evidence: {diagnosis.cause.text}"
        yield f"  fix:      {diagnosis.cause.fix}"
        yield f"  details:  meshkit explain {diagnosis.cause.code}"
    differences = [each for each in diagnosis.differences if not diagnosis.cause or each != diagnosis.cause.text]
    yield from _list("differences between what works and what fails", differences)
    yield from _list("possible causes", diagnosis.candidates)
    yield from _list("the whole watch", diagnosis.watch)
    yield from _list(f"log of {diagnosis.log_source}", diagnosis.log_lines)
    yield from _list("recent changes on the path", diagnosis.recent_changes)
    yield from _list("recent outages on the path", diagnosis.recent_outages)
    if diagnosis.other_findings:
        yield "other findings:"
        for finding in diagnosis.other_findings:
            yield f"  {finding.code}: {finding.text}"
            yield f"    fix: {finding.fix}"
    if verbose or diagnosis.verdict == "unknown":
        yield from _list("observations", diagnosis.observations)
    yield from _list("these items could not be checked", [f"{name}: {why}" for name, why in diagnosis.unavailable])


def _list(title: str, lines: Sequence[str]) -> Iterator[str]:
    if lines:
        yield f"{title}:"
        yield from (f"  {line}" for line in lines)


def _hop(hop: HopResult, width: int) -> str:
    took = format_duration(hop.took_s) if hop.took_s is not None else ""
    return f"  {SIGNS[hop.verdict]} {hop.hop.ljust(width)}  {took.rjust(9)}  {hop.detail}".rstrip()


def _verdict(diagnosis: Diagnosis) -> str:
    cause = diagnosis.cause
    hop = diagnosis.first_broken
    verdict = describe_verdict(diagnosis)
    took = f" ({diagnosis.took_s:.1f} s)"
    if cause:
        return f"{verdict} at {cause.hop}: {cause.code}: {cause.fact}{took}"
    if diagnosis.verdict == "degraded":
        return f"{verdict} at {hop}{took}"
    return f"{verdict}{f'; the request stopped at {hop}' if hop else ''}{took}"


def issues_as_text(report: DoctorReport) -> str:
    """Return the issues with their fixes as text, most severe first, and a summary."""
    return "\n".join(_format_report(report))


def issues_as_json(report: DoctorReport) -> dict[str, Any]:
    """Return the report as JSON-ready data."""
    return {
        "federation": report.federation,
        "healthy": report.healthy,
        "issues": [finding_as_json(issue) | {"paths": list(issue.paths)} for issue in report.issues],
        "traced": list(report.traced),
        "unavailable": dict(report.unavailable),
        "took_s": round(report.took_s, 3),
    }


def _format_report(report: DoctorReport) -> Iterator[str]:
    for issue in report.issues:
        yield from _format_issue(issue)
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


def _format_issue(issue: Issue) -> Iterator[str]:
    where = f"{issue.datacenter}: " if issue.datacenter else ""
    yield f"{SIGNS[issue.severity]} {where}{issue.code}: {issue.fact}"
    yield f"    evidence: {issue.text}"
    if issue.paths:
        yield f"    paths:    {', '.join(issue.paths)}"
    yield f"    fix:      {issue.fix}"
