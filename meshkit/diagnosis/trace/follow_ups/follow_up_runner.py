"""Add the results of follow-ups to a diagnosis. A follow-up changes neither a code nor the verdict."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.issues import Issue

TIMEOUT_S = 10.0
MAX_ISSUES = 20
F = TypeVar("F", bound=Finding)


Step = Callable[[], Conclusion | None]
ListSteps = Callable[[Finding], Iterable[Step]]
Origins = dict[tuple[str, str, str], ListSteps]
"""The steps for the path on which each finding was detected, by the result of ``identify``."""


def follow_up(diagnosis: Diagnosis, list_steps: ListSteps) -> Diagnosis:
    """Run the steps of the cause, the errors and the warnings. Each finding's steps end with the first fix."""
    findings = [each for each in diagnosis.other_findings if each.severity in ("error", "warning")]
    findings += [diagnosis.cause] if diagnosis.cause else []
    concluded, unavailable = _run({each: partial(_conclude, each, list_steps) for each in findings})
    return replace(
        diagnosis,
        cause=concluded.get(diagnosis.cause, diagnosis.cause) if diagnosis.cause else None,
        other_findings=tuple(concluded.get(each, each) for each in diagnosis.other_findings),
        unavailable=(*diagnosis.unavailable, *unavailable.items()),
    )


def follow_up_issues(found: Sequence[Issue], origins: Origins) -> tuple[tuple[Issue, ...], dict[str, str]]:
    """Run the steps of the first issues, like ``follow_up``. Also return why details are missing."""
    chosen = [each for each in found if each.severity != "note" and identify(each) in origins]
    calls = {each: partial(_conclude, each, origins[identify(each)]) for each in chosen[:MAX_ISSUES]}
    concluded, unavailable = _run(calls)
    return tuple(concluded.get(each, each) for each in found), unavailable


def identify(finding: Finding) -> tuple[str, str, str]:
    """Return what a finding shares with the issue that reports it."""
    return finding.code, finding.datacenter, finding.text


def _run(calls: Mapping[F, Callable[[], object]]) -> tuple[dict[F, F], dict[str, str]]:
    results, errors = call_all(calls, TIMEOUT_S)
    errors |= {old: error for old, (_, error) in results.items() if error}
    unavailable = {f"details of {finding.code}": error.message for finding, error in errors.items()}
    return {old: new for old, (new, _) in results.items()}, unavailable


def _conclude(finding: Finding, list_steps: ListSteps) -> tuple[Finding, MeshkitError | None]:
    """Stop at a step that fails, because later steps rely on what it rules out."""
    for step in list_steps(finding):
        try:
            conclusion = step()
        except MeshkitError as error:
            return finding, error
        if conclusion is None:
            continue
        finding = conclusion.add_to(finding)
        if conclusion.reason:
            reason, failure = _conclude(conclusion.reason, list_steps)
            return replace(finding, fix=reason.fix), failure
        if conclusion.fix:
            break
    return finding, None
