"""Evaluate the causes of a path, select the one that explains the path, and mark its hops."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Generic, NamedTuple

from meshkit.base.model.problems import BREAKING, MOST_SEVERE_FIRST, Hop, Problem, Severity
from meshkit.base.process import invocation
from meshkit.diagnosis.trace.engine.cause import Cause, E, Finding, Rank, fill_placeholders
from meshkit.diagnosis.trace.engine.trace_result import HopResult

Weigh = Callable[[Finding], Severity | None]
"""Returns the severity with which a finding counts for the request's result, or None if it can't explain that."""


def count_only(severities: Collection[str]) -> Weigh:
    """Return a function for ``select`` with which only findings of these severities can explain a path."""
    return lambda finding: finding.severity if finding.severity in severities else None


class Location(NamedTuple):
    """The cluster of a problem, and the values for the placeholders in its fix."""

    datacenter: str
    names: Mapping[str, str]


@dataclass(frozen=True)
class PathKind(Generic[E]):
    """A kind of path: its hops in the order of a request, and the causes that its evidence can show."""

    hops: Sequence[Hop]
    causes: Sequence[Cause[E]]
    locate: Callable[[E, Hop, Problem], Location]

    def evaluate(self, evidence: E, cause: Cause[E]) -> Iterator[Finding]:
        """Yield a finding for each problem that a cause detects."""
        for problem in cause.detect(evidence):
            hop = problem.hop or cause.hop
            location = self.locate(evidence, hop, problem)
            names = {**location.names, **problem.names}
            fix = fill_placeholders(problem.fix or cause.fix, names)
            examined = "" if problem.fix else names.get(cause.examines, "")
            yield Finding(
                code=cause.code,
                hop=hop,
                datacenter=location.datacenter,
                fact=cause.fact,
                text=problem.text,
                fix=invocation.complete_hint(fix),
                severity=problem.severity or cause.severity,
                subject=problem.subject or examined,
            )

    def find(self, evidence: E, known: Iterable[Finding] = ()) -> list[Finding]:
        """Return the findings that no other one explains. ``known`` are from another trace through the same hops."""
        own = (finding for cause in self.causes for finding in self.evaluate(evidence, cause))
        found = list(dict.fromkeys((*own, *known)))
        return [each for each in found if not self._is_explained(evidence, each, found)]

    def select(self, evidence: E, findings: Sequence[Finding], weigh: Weigh) -> tuple[Finding | None, list[Finding]]:
        """Return the finding that explains the path, and the other findings with the most important one first."""
        keys = {each: self._get_key(each, severity) for each in findings if (severity := weigh(each))}
        selected = min(keys, key=lambda each: keys[each], default=None)
        if selected:
            selected = self._find_reason(evidence, selected, findings)
        others = [each for each in findings if each is not selected and self._get_rank(each) != Rank.SYMPTOM]
        return selected, sorted(others, key=lambda each: self._get_key(each, each.severity))

    def mark_hops(self, results: Iterable[HopResult], first: HopResult | None) -> Iterator[HopResult]:
        """Yield the measured hops and the first hop with a problem. No request passes a broken hop."""
        measured = {each.hop: each for each in results}
        is_reached = True
        for hop in self.hops:
            if first and hop == first.hop:
                is_reached = first.verdict != "broken"
                yield first
            elif hop in measured:
                yield measured[hop] if is_reached else replace(measured[hop], verdict="not reached", took_s=None)

    def breaks_callers(self, finding: Finding) -> bool:
        """Return whether a finding breaks the path, whatever the result of the test request."""
        cause = self._by_code.get(finding.code)
        return bool(cause and cause.is_about_callers and finding.severity in BREAKING)

    def is_after(self, hop: Hop, other: Hop) -> bool:
        """Return whether a request reaches a hop after another one."""
        return self._get_position(hop) > self._get_position(other)

    def _get_position(self, hop: Hop) -> int:
        """Return the position of a hop. The control plane, which no request passes, comes last."""
        return self.hops.index(hop) if hop in self.hops else len(self.hops)

    @cached_property
    def _by_code(self) -> dict[str, Cause[E]]:
        return {cause.code: cause for cause in self.causes}

    def _get_rank(self, finding: Finding) -> Rank:
        cause = self._by_code.get(finding.code)
        return cause.rank if cause else Rank.DIRECT

    def _get_key(self, finding: Finding, severity: Severity) -> tuple[bool, int, Rank, int]:
        rank = self._get_rank(finding)
        return rank == Rank.SYMPTOM, MOST_SEVERE_FIRST.index(severity), rank, self._get_position(finding.hop)

    def _is_explained(self, evidence: E, finding: Finding, findings: Sequence[Finding]) -> bool:
        cause = self._by_code.get(finding.code)
        if not cause or not cause.explained_by:
            return False
        return any(cause.explained_by(evidence, finding, other) for other in findings if other is not finding)

    def _find_reason(self, evidence: E, selected: Finding, findings: Sequence[Finding]) -> Finding:
        for finding in findings:
            cause = self._by_code.get(finding.code)
            if cause and cause.leads_to and cause.leads_to(evidence, finding, selected):
                return finding
        return selected
