"""Run all health checks on an observation, and list the problems that they find.

The catalog has the checks whose subjects exist, in an order in which a failed check often explains why later checks
fail. The ``caused_by`` of checks and problems tells which problem explains another, so that views can show the cause
apart from its consequences. Nothing here reads a cluster.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime
from functools import cache
from itertools import product

from meshkit.base.model.exposure import NONE, expose_controllers
from meshkit.base.model.federation_state import (
    WORST_FIRST,
    CheckResult,
    FederationState,
    ListedProblem,
    ListedSeverity,
    Verdict,
)
from meshkit.base.model.problems import Problem
from meshkit.diagnosis.health import dns_checks, exposure_checks, rollout_checks, schedule_checks, version_checks
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.mesh.checks import access_checks, cluster_checks
from meshkit.mesh.checks.federation_checks import FEDERATION_CHECKS
from meshkit.mesh.checks.health_check import Check, create_result, fill_fix, get_verdict, join_texts

CHECKS: tuple[Check[Observation], ...] = (
    *cluster_checks.CLUSTER_CHECKS,
    dns_checks.CHECK,
    *(each for each in FEDERATION_CHECKS if each not in cluster_checks.CLUSTER_CHECKS),
    *access_checks.CHECKS,
    *version_checks.CHECKS,
    *exposure_checks.CHECKS,
    *schedule_checks.CHECKS,
    *rollout_checks.CHECKS,
)

PLAIN_CHECKS: tuple[Check[Observation], ...] = (
    cluster_checks.REACHABLE,
    *schedule_checks.CHECKS,
    *rollout_checks.CHECKS,
)
"""The checks that need no federation."""


def select_checks(observation: Observation) -> list[Check[Observation]]:
    """Return the checks whose subjects exist."""
    checks = CHECKS if observation.federation else PLAIN_CHECKS
    return [each for each in checks if each.applies(observation)]


@dataclass(frozen=True, eq=False)
class Detection:
    """A problem with the check that has found it."""

    check: Check[Observation]
    problem: Problem

    @property
    def place(self) -> tuple[str, ...]:
        """The problem's datacenter, or both ends of its link. A path can stand for all paths of its subject."""
        ends = {self.problem.datacenter, self.problem.destination} - {""}
        return (self.problem.subject,) if self.problem.subject in ends else tuple(sorted(ends))

    @property
    def can_explain(self) -> bool:
        """Whether the problem can have consequences. A probe of the user's own target shows nothing about a link."""
        if self.check in (schedule_checks.FAILING, schedule_checks.DEGRADED):
            return bool(self.problem.destination)
        return get_verdict(self.check, self.problem) == "fail" and not self.problem.is_partial


def find_causes(found: Sequence[Detection]) -> dict[Detection, Detection]:
    """Return the cause of each consequence. A cause is on the same link or at one of its ends, and has no cause."""
    candidates = defaultdict(list)
    for each in found:
        if each.can_explain:
            candidates[each.check.code, each.place].append(each)

    @cache
    def find(effect: Detection) -> Detection | None:
        codes = (*effect.check.caused_by, *effect.problem.caused_by)
        places = (*((name,) for name in effect.place), effect.place)
        possible = (each for key in product(codes, places) for each in candidates.get(key, ()))
        return next((each for each in possible if not find(each)), None)

    return {each: cause for each in found if (cause := find(each))}


SEVERITY_BY_VERDICT: dict[Verdict, ListedSeverity] = {"fail": "error", "skip": "unknown", "warn": "warning"}
LISTED_ORDER = [SEVERITY_BY_VERDICT[each] for each in WORST_FIRST]


def evaluate(observation: Observation) -> FederationState:
    """Return the observed state with the result of each check, its problems, and what was examined."""
    checks, problems = _run(observation, select_checks(observation))
    state = FederationState(**{each.name: getattr(observation, each.name) for each in fields(FederationState)})
    examined = _describe_scope(observation)
    return replace(state, checks=checks, problems=problems, examined=examined, sites=observation.exposed.sites)


def evaluate_exposures(summary: ExposureSummary) -> tuple[ListedProblem, ...]:
    """Return the problems that ``evaluate`` would list for these exposures."""
    observation = Observation(federation="", seen_at=datetime.now(UTC), datacenters=(), links=(), exposed=summary)
    return _run(observation, exposure_checks.CHECKS)[1]


def _run(
    observation: Observation, checks: Sequence[Check[Observation]]
) -> tuple[tuple[CheckResult, ...], tuple[ListedProblem, ...]]:
    by_check = [(check, [Detection(check, each) for each in check.detect(observation)]) for check in checks]
    found = [each for _, own in by_check for each in own]
    causes = find_causes(found)
    results = [_create_result(observation, check, own, causes) for check, own in by_check]
    positions = {check.code: number for number, check in enumerate(checks)}
    results.sort(key=lambda each: (positions[each.caused_by or each.code], bool(each.caused_by)))
    return tuple(results), _list_problems(observation, found, causes)


def _create_result(
    observation: Observation, check: Check[Observation], own: Sequence[Detection], causes: Mapping[Detection, Detection]
) -> CheckResult:
    """Return a check's result. It is a consequence only if all its problems are."""
    ordered = sorted(own, key=lambda each: each in causes)
    result = create_result(observation, check, [each.problem for each in ordered])
    cause = causes.get(ordered[0]) if ordered else None
    return replace(result, caused_by=cause.check.code) if cause else result


def _list_problems(
    observation: Observation, found: Sequence[Detection], causes: Mapping[Detection, Detection]
) -> tuple[ListedProblem, ...]:
    """Return each cause followed by its consequences. The most severe of these problems decides their position."""
    effects = defaultdict(list)
    for effect, cause in causes.items():
        if not effect.check.repeats_cause:
            effects[cause].append(effect)
    families = []
    for group in _group([each for each in found if each not in causes]):
        first = _create_entry(observation, group)
        following = _group([effect for each in group for effect in effects[each]])
        families.append([first, *(_create_entry(observation, each, first.code) for each in following)])
    families.sort(key=lambda family: min(LISTED_ORDER.index(each.severity) for each in family))
    return tuple(dict.fromkeys(each for family in families for each in family))  # checks can miss the same data


def _group(found: Sequence[Detection]) -> list[list[Detection]]:
    """Return a group for each problem with its own subject, and one for a check's other problems in a datacenter."""
    groups = defaultdict(list)
    for number, each in enumerate(found):
        groups[each.check.code, number if each.problem.subject else each.problem.datacenter].append(each)
    return list(groups.values())


def _create_entry(observation: Observation, group: Sequence[Detection], caused_by: str = "") -> ListedProblem:
    check = group[0].check
    problems = sorted((each.problem for each in group), key=lambda each: WORST_FIRST.index(get_verdict(check, each)))
    first = problems[0]
    is_unreachable = check is cluster_checks.REACHABLE  # the cluster itself may be healthy
    return ListedProblem(
        severity="unknown" if is_unreachable else SEVERITY_BY_VERDICT[get_verdict(check, first)],
        subject=first.datacenter if is_unreachable else first.subject or check.category,
        text=join_texts(problems),
        fix=fill_fix(first.fix or check.fix, problems, observation),
        code=first.code or check.code,
        category=check.category,
        datacenter=first.datacenter,
        destination="" if first.destination == first.datacenter else first.destination,
        since=first.since,
        caused_by=caused_by,
    )


def _describe_scope(observation: Observation) -> str:
    """Return what was examined, such as ``2 datacenters, 1 exposure and no scheduled probes``."""
    probes = sum(each.count for each in observation.schedules.values() if isinstance(each, AgentResults))
    parts = [_count(len(observation.datacenters), "datacenter" if observation.federation else "cluster")]
    if observation.federation:
        controllers = expose_controllers([dc.name for dc in observation.datacenters], NONE)
        names = set(observation.exposed.exposures.values()) - {each.full_name for each in controllers}
        parts.append(_count(len(names), "exposure"))
    if observation.schedules and not probes:
        return f"{' and '.join(parts)}, but no results of the scheduled probes"
    return f"{', '.join(parts)} and {_count(probes, 'scheduled probe')}"


def _count(number: int, noun: str) -> str:
    if not number:
        return f"no {noun}s"
    return f"1 {noun}" if number == 1 else f"{number:,} {noun}s"
