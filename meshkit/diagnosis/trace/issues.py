"""Merge findings from traces and checks into one list, most severe first, without duplicates."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from meshkit.base.model.federation_state import CheckResult, Verdict
from meshkit.base.model.problems import BREAKING, MOST_SEVERE_FIRST, Severity
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE, order
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis

DENIALS = frozenset({"intention_deny", "intention_deny_wildcard", "intention_missing", "intention_permissions"})
"""Causes that are not reported as issues, because a mesh should deny requests that no intention allows."""

SECONDS = re.compile(r"\b\d+ s\b")
"""Pattern for measured times, which can differ between traces of the same problem, such as a wrong clock."""

SEVERITIES: dict[Verdict, Severity] = {"fail": "error", "warn": "warning"}


@dataclass(frozen=True)
class Issue(Finding):
    """The public form of a cause or a failed check, with the paths that it affects."""

    paths: tuple[str, ...] = ()


@dataclass(frozen=True)
class Checked:
    """A check's result, and the codes of causes that describe the same problem more exactly."""

    result: CheckResult
    codes: frozenset[str]


@dataclass(frozen=True)
class DoctorReport:
    """All issues of a federation, the traced paths, and the data sources that were unavailable.

    ``is_complete`` is false if a check did not run, or if a trace had no result.
    """

    federation: str
    issues: tuple[Issue, ...]
    traced: tuple[str, ...]
    unavailable: tuple[tuple[str, str], ...]
    took_s: float
    is_complete: bool = True

    @property
    def errors(self) -> int:
        """The number of issues that are neither warnings nor notes."""
        return sum(issue.severity in BREAKING for issue in self.issues)

    @property
    def healthy(self) -> bool:
        """Whether all checks ran and found no errors."""
        return self.is_complete and not self.errors


def merge_issues(diagnoses: Iterable[Diagnosis], more: Iterable[Issue], checks: Iterable[Checked]) -> tuple[Issue, ...]:
    """Return each issue once with all its paths, sorted by severity, number of paths and hop."""
    found = [*from_traces(diagnoses), *more]
    found += _from_checks(checks, frozenset(issue.code for issue in found))
    merged: dict[tuple[str, str, str], Issue] = {}
    for issue in found:
        key = (issue.code, issue.datacenter, SECONDS.sub("", issue.text))
        paths = (*merged[key].paths, *issue.paths) if key in merged else issue.paths
        merged[key] = replace(issue, paths=tuple(dict.fromkeys(paths)))
    return tuple(sorted(merged.values(), key=_rank))


def from_traces(diagnoses: Iterable[Diagnosis]) -> Iterator[Issue]:
    """Yield the findings of traces without denials, and without suspected causes if there is an error."""
    for diagnosis in diagnoses:
        found = [*((diagnosis.cause,) if diagnosis.cause else ()), *diagnosis.other_findings]
        found = [finding for finding in found if finding.code not in DENIALS]
        has_error = any(finding.severity == "error" for finding in found)
        for finding in found:
            if not (has_error and finding.severity == "suspected"):
                yield from_finding(finding, diagnosis.route)


def from_finding(finding: Finding, path: str) -> Issue:
    """Return a finding on a path as an issue."""
    return Issue(**vars(finding), paths=(path,))


def _from_checks(checks: Iterable[Checked], known: frozenset[str]) -> Iterator[Issue]:
    """Yield checks that failed, unless a known cause describes the problem more exactly."""
    for checked in checks:
        result = checked.result
        severity = SEVERITIES.get(checked.result.verdict)
        if severity and not checked.codes & known:
            fact = f"check failed: {result.check}"
            yield Issue(
                result.code,
                hop=CONTROL_PLANE,
                datacenter="",
                fact=fact,
                text=result.detail,
                fix=result.hint,
                severity=severity,
            )


def _rank(issue: Issue) -> tuple[int, int, int]:
    return MOST_SEVERE_FIRST.index(issue.severity), -len(issue.paths), order(issue.hop)
