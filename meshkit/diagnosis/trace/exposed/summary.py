"""Summarize the paths of all exposures as issues."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import is_controller
from meshkit.base.model.problems import BREAKING, MOST_SEVERE_FIRST
from meshkit.base.process import invocation
from meshkit.diagnosis.trace import issues
from meshkit.diagnosis.trace.common.evidence import describe_errors
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.exposed.causes.proxies import NAMESPACE_DELETED
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.issues import Issue
from meshkit.services.exports.export_reader import Reading
from meshkit.services.expose import isolation_outcomes
from meshkit.services.expose.proxy_status import can_serve

BROKEN = "broken"
"""The state of a datacenter that the proxies report as ready, but that callers can't use for another reason."""

UNUSABLE = frozenset({"application_refuses", "application_unreachable", NAMESPACE_DELETED})
"""Causes that break a path, but are only warnings while the callers use other datacenters."""

NOT_ISOLATED = "exposure_not_isolated"
ISOLATED = "the last test found that only the allowed pods can call exposed Services"


@dataclass(frozen=True)
class ExposureSummary:
    """The issues of all exposures, most severe first, and the reasons why data could not be read."""

    issues: tuple[Issue, ...] = ()
    unavailable: Mapping[str, str] = field(default_factory=dict)
    exposures: Mapping[str, str] = field(default_factory=dict)
    """The exposure of each examined path, as ``NAMESPACE/NAME``."""
    broken: frozenset[tuple[str, int, str, str]] = frozenset()
    """The unusable paths, as the keys of their flows: name, port, calling datacenter and serving datacenter."""
    evidence: Sequence[ExposedEvidence] = field(default=(), repr=False)
    """The paths of a deep examination, for the follow-ups of its issues."""
    exports: Reading = field(default_factory=Reading, repr=False)


def summarize(paths: Sequence[ExposedEvidence]) -> ExposureSummary:
    """Return each issue once, with its highest severity on any path."""
    by_path = [(each, find_issues(each)) for each in paths]
    # The last of equal issues provides the fix, which should name a user's Service.
    by_path.sort(key=lambda pair: not is_controller(pair[0].path.exposure))
    broken = [evidence.path for evidence, each in by_path if _is_broken(evidence, each)]
    found = [issue for _, each in by_path for issue in each]
    found.sort(key=lambda issue: -MOST_SEVERE_FIRST.index(issue.severity))
    parts = (part.unavailable for each in paths for part in (each, each.source, each.destination))
    errors = {name: error for part in parts for name, error in part.items()}
    return ExposureSummary(
        issues.merge_issues((), found, ()),
        unavailable=dict(describe_errors(errors)),
        exposures={str(each.path): each.path.exposure.full_name for each in paths},
        broken=frozenset(
            (path.exposure.traffic_name, path.port.port, path.caller.datacenter, path.server.datacenter)
            for path in broken
        ),
    )


def find_issues(evidence: ExposedEvidence) -> list[Issue]:
    """Return the issues of a path. A datacenter that can't serve is a warning while another one serves the callers."""
    found = []
    for finding in find_causes(evidence):
        if finding.code not in ("cluster_unreachable", "node_lost"):  # other checks report these
            softened = replace(finding, severity="warning") if _spares_callers(evidence, finding) else finding
            found.append(issues.from_finding(softened, str(evidence.path)))
    return [*found, *_find_open_import(evidence)]


def _spares_callers(evidence: ExposedEvidence, finding: Finding) -> bool:
    reports = [report for each in evidence.imports for report in each.values()]
    if finding.code in ("exposure_drained", "application_no_pods"):
        return not evidence.imports or any(map(can_serve, reports))
    if finding.code in UNUSABLE:
        has_failed_over = evidence.is_elsewhere and all(can_serve(each) for each in reports if each["weight"])
        return has_failed_over or evidence.source.is_namespace_deleted
    return False


def _is_broken(evidence: ExposedEvidence, found: Sequence[Issue]) -> bool:
    """Return whether callers can't use a path. A deleted namespace has no callers."""
    if evidence.source.is_namespace_deleted:
        return evidence.destination.is_namespace_deleted
    return any(each.severity in BREAKING or each.code in UNUSABLE for each in found)


def _find_open_import(evidence: ExposedEvidence) -> Iterator[Issue]:
    """Yield a warning unless the last test has proven that other namespaces can't use the caller's Service."""
    path = evidence.path
    if evidence.source.isolation is None or evidence.source.is_namespace_deleted or not path.exposure.split():
        return
    outcome = isolation_outcomes.get_outcome(path.exposure, path.caller, evidence.source.isolation)
    if outcome in (isolation_outcomes.ISOLATED, isolation_outcomes.ALLOWED):
        return
    opening = isolation_outcomes.describe_opening(path.exposure, str(path.caller))
    command = "meshkit federate" if path.exposure.is_shared else f"meshkit expose verify {path.exposure.full_name}"
    if evidence.source.lacks_policy:
        text = f"{opening} too, because {isolation_outcomes.NO_POLICY}"
        fix = f"restore the policy: {isolation_outcomes.RESTORE_POLICY}"
    elif outcome == isolation_outcomes.OPEN:
        text = f"{opening} too"
        policies = f"{kubectl(evidence.source.context, path.caller.namespace)} get networkpolicies"
        fix = (
            "turn on the cluster's enforcement of NetworkPolicies, or narrow the policies that admit all pods "
            f"({policies}). Then test again: {command}"
        )
    else:
        text = f"no test has shown whether {opening}"
        fix = f"run the test: {command}"
    fact = f"check failed: {ISOLATED}"
    yield Issue(
        code=NOT_ISOLATED,
        hop="lookup",
        datacenter=path.caller.datacenter,
        fact=fact,
        text=text,
        fix=invocation.complete_hint(fix),
        severity="warning",
        paths=(str(path),),
    )
