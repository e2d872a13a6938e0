"""Check the paths of all exposures with the causes of ``meshkit trace``."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial

from meshkit.checks.check import Check, Violation
from meshkit.health.observation import Observation
from meshkit.trace.exposed.causes import EXPOSURE_CAUSES, PROXY_CAUSES
from meshkit.trace.exposed.summary import ISOLATED, NOT_ISOLATED

CATEGORY = "exposures"
DEEP = "list the causes and their fixes: meshkit check --deep"
OF_PROXIES = frozenset(cause.code for cause in PROXY_CAUSES)
OF_PATHS = frozenset(cause.code for cause in EXPOSURE_CAUSES if cause.severity != "note") - OF_PROXIES


def _find_violations(codes: Collection[str], observation: Observation) -> Iterator[Violation]:
    summary = observation.exposed
    for issue in summary.issues:
        if issue.code in codes:
            first, *others = sorted({summary.exposures[path] for path in issue.paths})
            yield Violation(
                issue.datacenter,
                issue.text,
                hint=issue.fix,
                verdict="warn" if issue.severity == "warning" else "fail",
                code=issue.code,
                subject=f"{first} and {len(others)} more" if others else first,
            )
    for name, why in summary.unavailable.items():
        hint = "first fix the failed checks above, or your access to the namespaces"
        yield Violation("", f"could not check {name}: {why}", hint=hint, verdict="skip", code="exposure_unavailable")


def _has_exposures(observation: Observation) -> bool:
    return bool(observation.exposed.exposures or observation.exposed.unavailable)


CHECKS = (
    Check[Observation](
        code="exposure_proxies_unhealthy",
        category=CATEGORY,
        fact="the proxies of exposed Services are ready and up to date",
        hint=DEEP,
        find_violations=partial(_find_violations, OF_PROXIES),
        needs="nothing",
        codes=OF_PROXIES,
        applies=_has_exposures,
    ),
    Check[Observation](
        code="exposure_unavailable",
        category=CATEGORY,
        fact="callers can use each datacenter of their exposed Services",
        hint=DEEP,
        find_violations=partial(_find_violations, OF_PATHS),
        needs="nothing",
        codes=OF_PATHS,
        applies=_has_exposures,
    ),
    Check[Observation](
        code=NOT_ISOLATED,
        category=CATEGORY,
        fact=ISOLATED,
        hint="turn on the cluster's enforcement of NetworkPolicies, then test again: meshkit expose verify",
        find_violations=partial(_find_violations, {NOT_ISOLATED}),
        needs="nothing",
        on_failure="warn",
        applies=_has_exposures,
    ),
)
