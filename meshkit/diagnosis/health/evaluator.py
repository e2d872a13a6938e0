"""Run all checks on an observation, and list the problems that they find."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import fields, replace
from datetime import UTC, datetime

from meshkit.base.model.exposure import NONE
from meshkit.base.model.federation_state import (
    WORST_FIRST,
    CheckResult,
    FederationState,
    ListedProblem,
    ListedSeverity,
    Verdict,
)
from meshkit.base.model.problems import Problem
from meshkit.base.model.shared_exposure import expose_controllers
from meshkit.diagnosis.health import exposures, schedules
from meshkit.diagnosis.health.catalog import select_checks
from meshkit.diagnosis.health.observation import Observation
from meshkit.diagnosis.health.paths import AgentResults
from meshkit.diagnosis.trace.exposed.summary import ExposureSummary
from meshkit.mesh.checks import clusters
from meshkit.mesh.checks.check import Check, create_result, fill_fix, get_verdict, join_texts

SEVERITY_BY_VERDICT: dict[Verdict, ListedSeverity] = {"fail": "error", "skip": "unknown", "warn": "warning"}
LISTED_ORDER = [SEVERITY_BY_VERDICT[each] for each in WORST_FIRST]

CONSEQUENCES = frozenset({"wan_member_not_alive", "remote_server_unhealthy", "remote_service_missing"})
"""Checks that fail for each pair of datacenters after a path or a cluster is lost. The problems list only that loss."""


def evaluate(observation: Observation) -> FederationState:
    """Return the observed state with the result of each check, its problems, and what was examined."""
    checks, problems = _run(observation, select_checks(observation))
    state = FederationState(**{each.name: getattr(observation, each.name) for each in fields(FederationState)})
    return replace(state, checks=checks, problems=problems, examined=_describe_scope(observation))


def evaluate_exposures(summary: ExposureSummary) -> tuple[ListedProblem, ...]:
    """Return the problems that ``evaluate`` would list for these exposures."""
    observation = Observation(federation="", seen_at=datetime.now(UTC), datacenters=(), links=(), exposed=summary)
    return _run(observation, exposures.CHECKS)[1]


def _run(
    observation: Observation, checks: Sequence[Check[Observation]]
) -> tuple[tuple[CheckResult, ...], tuple[ListedProblem, ...]]:
    results: list[CheckResult] = []
    problems: list[ListedProblem] = []
    for check in checks:
        found = tuple(check.detect(observation))
        results.append(create_result(observation, check, found))
        problems += _list_problems(observation, check, found)
    problems = list(dict.fromkeys(problems))  # several checks can miss the same data
    if any(map(_is_loss, problems)):
        problems = [each for each in problems if each.code not in CONSEQUENCES]
    problems.sort(key=lambda problem: LISTED_ORDER.index(problem.severity))
    return tuple(results), tuple(problems)


def _list_problems(
    observation: Observation, check: Check[Observation], problems: Sequence[Problem]
) -> Iterator[ListedProblem]:
    """Yield an entry for each problem with its own subject, and one for each datacenter with other problems."""
    groups = defaultdict(list)
    for number, each in enumerate(problems):
        groups[number if each.subject else each.datacenter].append(each)
    for group in groups.values():
        first = group[0]
        is_unreachable = check is clusters.REACHABLE  # the cluster itself may be healthy
        yield ListedProblem(
            severity="unknown" if is_unreachable else SEVERITY_BY_VERDICT[get_verdict(check, first)],
            subject=first.datacenter if is_unreachable else first.subject or check.category,
            text=join_texts(group),
            fix=fill_fix(first.fix or check.fix, group, observation),
            code=first.code or check.code,
            category=check.category,
            datacenter=first.datacenter,
            destination=first.destination,
            since=first.since,
        )


def _is_loss(problem: ListedProblem) -> bool:
    is_broken_path = problem.code == schedules.FAILING.code and problem.severity == "error" and problem.destination
    return bool(is_broken_path) or problem.code == clusters.REACHABLE.code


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
