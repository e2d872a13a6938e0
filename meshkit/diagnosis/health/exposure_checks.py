"""Check the paths of all exposures with the causes of ``meshkit trace``.

``meshkit expose list`` prints the same problems below its table, except for the warnings that a column shows.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

from meshkit.base import denials
from meshkit.base.model.exposure import NONE, SHARED_NAMESPACE, expose_controllers
from meshkit.base.model.federation_state import ListedProblem
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES, PROXY_CAUSES
from meshkit.diagnosis.trace.exposed.collect.export_paths import EXPORT_PROBLEM, create_hint
from meshkit.diagnosis.trace.exposed.exposed_findings import ISOLATED
from meshkit.diagnosis.trace.issues import Issue
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check
from meshkit.services.exports.pod.export_documents import State
from meshkit.services.expose.isolation_outcomes import NOT_ISOLATED
from meshkit.services.expose.pod.proxy_names import DRAINED, NO_PODS
from meshkit.services.expose.pod.status_page import REASONS

CATEGORY = "exposures"
DEEP = "list the causes and their fixes: meshkit check --deep"
OF_PROXIES = frozenset(cause.code for cause in PROXY_CAUSES)
OF_PATHS = frozenset(cause.code for cause in EXPOSURE_CAUSES if cause.severity != "note") - OF_PROXIES

ON_LINKS = frozenset({"proxies_no_response", "proxies_handshakes_failing", "requests_failing", "requests_slow"})
CAUSED_BY: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(ON_LINKS, health_check.LINK_FAULTS),
    "requests_slow": (*health_check.LINK_FAULTS, "scheduled_probes_degraded"),
    "proxies_cannot_renew": health_check.QUERY_FAULTS,
    "proxies_certificate_expired": health_check.SERVER_FAULTS,
    "proxies_consul_failed": health_check.SERVER_FAULTS,
    "proxies_not_ready": health_check.NODE_FAULTS,
}
"""The checks whose failure explains a cause of an exposure."""

NEED_DNS = frozenset({*CAUSED_BY, "import_unreachable", "proxies_task_failed", "jwt_keys_missing"})
"""The causes that a cluster without DNS has too, because the proxies find all other parts by their names."""


def _find_problems(codes: Collection[str], observation: Observation) -> Problems:
    summary = observation.exposed
    for issue in summary.issues:
        if issue.code in codes:
            peer = _find_peer(observation, issue)
            is_local = issue.code in ON_LINKS and not peer
            causes = () if is_local else CAUSED_BY.get(issue.code, ())
            yield Problem(
                issue.text,
                issue.datacenter,
                fix=issue.fix,
                severity=issue.severity,
                code=issue.code,
                subject=_name_services({summary.exposures[path] for path in issue.paths}),
                destination=peer,
                caused_by=(*causes, health_check.DNS_FAULT) if issue.code in NEED_DNS else causes,
            )
    for name, why in summary.unavailable.items():
        hint = (
            denials.choose_hint(why)
            if denials.is_denial(why)
            else "repair the cluster or pod that doesn't respond, then try again"
        )
        yield Problem(f"could not check {name}: {why}", fix=hint, is_unreadable=True, code="exposure_unavailable")


def _name_services(names: Collection[str]) -> str:
    """Return a problem's subject. It names the exposures of controllers only if no user's Service is affected."""
    first, *others = sorted([each for each in names if not each.startswith(f"{SHARED_NAMESPACE}/")] or names)
    return f"{first} and {len(others)} more" if others else first


def _find_peer(observation: Observation, issue: Issue) -> str:
    """Return the other end of the only link that an issue depends on, or an empty string."""
    names: set[str] = set()
    if issue.code == "proxies_cannot_renew":
        names = {dc.name for dc in observation.datacenters if dc.primary}
    elif issue.code in ON_LINKS:
        names = {end.partition("/")[0] for path in issue.paths for end in path.split(" to ")}
    names.discard(issue.datacenter)
    return names.pop() if len(names) == 1 else ""


def _find_export_problems(observation: Observation) -> Problems:
    reading = observation.exposed.exports
    controllers = expose_controllers([dc.name for dc in observation.datacenters], NONE)
    peers = {each.full_name: each.sources[0].datacenter for each in controllers}
    for dc in observation.datacenters:
        if error := reading.errors.get(dc.name):
            text = f"could not check the exports of {dc.name}: {error.text}"
            yield Problem(text, dc.name, fix=error.hint, is_unreadable=True)
        for each in reading.states.get(dc.name, State()).problems:
            severity: Severity = "error" if each.is_error else "warning"
            text = f"{each.text} ({dc.name}/{each.export})"
            yield Problem(
                text,
                dc.name,
                fix=create_hint(dc.context, each),
                severity=severity,
                subject=each.export,
                destination=peers.get(each.export, ""),
                caused_by=health_check.LINK_FAULTS if each.export in peers else (),
            )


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
        fix="set admitAllPods, or turn on the enforcement of NetworkPolicies and test again: meshkit expose verify",
        detect=partial(_find_problems, {NOT_ISOLATED}),
        needs="nothing",
        applies=_has_exposures,
    ),
)


IN_TABLE = frozenset({NOT_ISOLATED, REASONS[DRAINED], REASONS[NO_PODS]})
"""The warnings that a column of the table already shows."""


def select_for_list(problems: Sequence[ListedProblem]) -> list[ListedProblem]:
    """Return the problems that the table doesn't explain, with the warnings last."""
    errors = [each for each in problems if each.severity != "warning"]
    warnings = [each for each in problems if each.severity == "warning" and each.code not in IN_TABLE]
    return [*errors, *warnings]
