"""Check the paths of all exposures with the causes of ``meshkit trace``."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.model.shared_exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.diagnosis.health.observation import Observation
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES, PROXY_CAUSES
from meshkit.diagnosis.trace.exposed.summary import ISOLATED, NOT_ISOLATED
from meshkit.mesh.checks.check import Check
from meshkit.services.exports.pod.documents import IMPORT_FAILED, NO_ROOM, TOO_MANY_RANGES, State
from meshkit.services.exports.pod.documents import Problem as ExportProblem

CATEGORY = "exposures"
EXPORT_PROBLEM = "export_problem"
DEEP = "list the causes and their fixes: meshkit check --deep"
OF_PROXIES = frozenset(cause.code for cause in PROXY_CAUSES)
OF_PATHS = frozenset(cause.code for cause in EXPOSURE_CAUSES if cause.severity != "note") - OF_PROXIES


def _find_problems(codes: Collection[str], observation: Observation) -> Problems:
    summary = observation.exposed
    for issue in summary.issues:
        if issue.code in codes:
            first, *others = sorted({summary.exposures[path] for path in issue.paths})
            yield Problem(
                issue.text,
                issue.datacenter,
                fix=issue.fix,
                severity=issue.severity,
                code=issue.code,
                subject=f"{first} and {len(others)} more" if others else first,
            )
    for name, why in summary.unavailable.items():
        hint = "first fix the failed checks above, or your access to the namespaces"
        yield Problem(f"could not check {name}: {why}", fix=hint, is_unreadable=True, code="exposure_unavailable")


def _find_export_problems(observation: Observation) -> Problems:
    reading = observation.exposed.exports
    for dc in observation.datacenters:
        if error := reading.errors.get(dc.name):
            text = f"could not check the exports of {dc.name}: {error.text}"
            yield Problem(text, dc.name, fix=error.hint, is_unreadable=True)
        for each in reading.states.get(dc.name, State()).problems:
            severity: Severity = "error" if each.is_error else "warning"
            text = f"{each.text} ({dc.name}/{each.export})"
            yield Problem(
                text, dc.name, fix=_create_export_hint(dc.context, each), severity=severity, subject=each.export
            )


def _create_export_hint(context: str, problem: ExportProblem) -> str:
    namespace, _, name = problem.export.partition("/")
    command = kubectl(context, namespace)
    if namespace == SHARED_NAMESPACE:
        return f"first fix the other problems, then read the log: {command} logs deployment/{CONTROLLER}"
    if problem.reason == NO_ROOM:
        return "let teams export fewer ports or pods; list the exports: meshkit expose list"
    if problem.reason == TOO_MANY_RANGES:
        return "list the exports: meshkit expose list"
    if problem.reason == IMPORT_FAILED:
        return f"remove this obstacle, and wait for the import: {command} get serviceimports"
    return f"correct the export or its Service: {command} describe serviceexport {name}"


def _has_exports(observation: Observation) -> bool:
    return bool(observation.exposed.exports.states or observation.exposed.exports.errors)


def _has_exposures(observation: Observation) -> bool:
    return bool(observation.exposed.exposures or observation.exposed.unavailable)


CHECKS = (
    Check[Observation](
        code="exposure_proxies_unhealthy",
        category=CATEGORY,
        fact="the proxies of exposed Services are ready and up to date",
        fix=DEEP,
        detect=partial(_find_problems, OF_PROXIES),
        needs="nothing",
        codes=OF_PROXIES,
        applies=_has_exposures,
    ),
    Check[Observation](
        code="exposure_unavailable",
        category=CATEGORY,
        fact="callers can use each datacenter of their exposed Services",
        fix=DEEP,
        detect=partial(_find_problems, OF_PATHS),
        needs="nothing",
        codes=OF_PATHS,
        applies=_has_exposures,
    ),
    Check[Observation](
        code=EXPORT_PROBLEM,
        category=CATEGORY,
        fact="all ServiceExports are valid, agree with each other and reach all clusters",
        fix="list the exports and their problems: meshkit expose list",
        detect=_find_export_problems,
        needs="nothing",
        applies=_has_exports,
    ),
    Check[Observation](
        code=NOT_ISOLATED,
        category=CATEGORY,
        fact=ISOLATED,
        fix="turn on the cluster's enforcement of NetworkPolicies, then test again: meshkit expose verify",
        detect=partial(_find_problems, {NOT_ISOLATED}),
        needs="nothing",
        severity="warning",
        applies=_has_exposures,
    ),
)
