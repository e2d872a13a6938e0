"""Find the causes on paths to exposed ports, and summarize the paths of all exposures as issues.

Traces and checks evaluate the same causes. ``EXPOSED_PATH`` places each problem at one end of the path, and has the
commands for its fix. Checks then report each issue once, with its highest severity on any path. They judge by what
callers notice, so a datacenter that can't serve is only a warning while another one gets the calls.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.exposure import is_controller
from meshkit.base.model.federation_state import SiteState
from meshkit.base.model.problems import BREAKING, MOST_SEVERE_FIRST, Hop, Problem
from meshkit.base.process import invocation
from meshkit.diagnosis.trace import issues
from meshkit.diagnosis.trace.common.shared_evidence import describe_errors
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES, partial_fault_causes, site_causes, symptom_causes
from meshkit.diagnosis.trace.exposed.causes.import_causes import DENIED
from meshkit.diagnosis.trace.exposed.causes.proxy_causes import NAMESPACE_DELETED
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence, Proxies
from meshkit.diagnosis.trace.issues import Issue
from meshkit.services.exports.export_reader import Reading
from meshkit.services.expose import isolation_outcomes
from meshkit.services.expose.isolation_outcomes import NOT_ISOLATED
from meshkit.services.expose.proxy_status import can_serve


def _find_side(evidence: ExposedEvidence, hop: Hop, problem: Problem) -> Proxies:
    if problem.datacenter and evidence.path.crosses:
        is_destination = problem.datacenter == evidence.path.server.datacenter
    else:
        is_destination = hop in AT_DESTINATION
    return evidence.destination if is_destination else evidence.source


def _get_namespace(evidence: ExposedEvidence, hop: Hop, side: Proxies) -> str:
    gateways = evidence.gateway_pods.get(side.place.datacenter)
    if hop in GATEWAY_HOPS and gateways:
        return str(gateways[0]["metadata"]["namespace"])
    return evidence.path.exposure.namespace if hop == "service" else side.place.namespace


def _locate(evidence: ExposedEvidence, hop: Hop, problem: Problem) -> Location:
    path = evidence.path
    exposure = path.exposure
    side = _find_side(evidence, hop, problem)
    expose = f"meshkit expose create {' '.join(exposure.arguments)} --as {exposure.hostname}"
    is_managed = exposure.release or exposure.is_shared  # expose refuses these
    names = {
        "kubectl": kubectl(side.context, _get_namespace(evidence, hop, side)),
        "kubectl_all": kubectl(side.context),
        "kubectl_origin": kubectl(evidence.source.context, path.origin.namespace),
        "expose": expose,
        "restore": "meshkit federate" if is_managed else expose,
        "heal": f"meshkit deploy --heal -n {exposure.namespace} --context {shlex.quote(side.context)}",
        "trace": f"meshkit trace {path.origin} {path.home}/{path.address}",
        "requests": f"meshkit traffic {exposure.full_name} --requests",
        "caller": str(path.origin),
        "name": exposure.name if exposure.is_shared else exposure.full_name,
        "service": exposure.service if exposure.is_shared else evidence.service_name,
        "application": next(map(get_name, evidence.application.find_pods(evidence.affected)), path.application),
        "source": str(path.caller),
        "destination": str(path.server),
        "destination_dc": path.server.datacenter,
    }
    return Location(side.place.datacenter, names)


EXPOSED_PATH = PathKind(PATH, (*symptom_causes.CLUSTERS, *partial_fault_causes.LINK, *EXPOSURE_CAUSES), _locate)


OF_TESTED_PODS = frozenset(
    {"application_refuses", "application_unreachable", "application_closes", "application_errors", "application_slow"}
)
OF_SOME_PODS = OF_TESTED_PODS | {"application_pod_avoided", symptom_causes.POD_DIFFERS, symptom_causes.REQUESTS_FAILING}
"""The causes that can concern only some pods. Tests of each pod show these, or else the finding's subject."""


def find_causes(evidence: ExposedEvidence) -> list[Finding]:
    """Return the findings of a path. A deleted namespace explains all others."""
    found = EXPOSED_PATH.find(evidence, () if evidence.fault else symptom_causes.list_probed(evidence))
    found = [_blame_selector(evidence, each) for each in found if not partial_fault_causes.is_effect(evidence, each)]
    found = [each for each in found if not site_causes.is_effect(evidence, each)]
    return [each for each in found if each.code == NAMESPACE_DELETED] or found


def find_foreign(evidence: ExposedEvidence, finding: Finding) -> list[str]:
    """Return the workloads that cause a finding only because the Service selects their pods by mistake."""
    application = evidence.application
    if finding.hop != "service" or finding.code not in OF_SOME_PODS:
        return []
    named = [pod for pod in application.pods if get_name(pod) == finding.subject]
    pods = application.find_pods(evidence.affected) if finding.code in OF_TESTED_PODS else named
    return application.find_foreign(pods, is_refusing=finding.code == "application_refuses")


def _blame_selector(evidence: ExposedEvidence, finding: Finding) -> Finding:
    workloads = " and ".join(find_foreign(evidence, finding))
    if not workloads:
        return finding
    command = kubectl(evidence.destination.context, evidence.path.home.namespace)
    text = f"the selector of Service {evidence.service_name} is too wide, because it also matches {workloads}"
    fix = f"narrow the Service's selector, or change the labels of {workloads}: {command} get pods --show-labels"
    return Conclusion(text, fix).add_to(finding)


BROKEN = "broken"
"""The state of a datacenter that the proxies report as ready, but that callers can't use for another reason."""

UNUSABLE = frozenset({"application_refuses", "application_unreachable", NAMESPACE_DELETED})
"""Causes that break a path, but are only warnings while the callers use other datacenters."""

OUT_OF_SERVICE = frozenset({"exposure_drained", "application_no_pods"})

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
    unresolving: frozenset[str] = frozenset()
    """The datacenters in which proxies can't resolve names."""
    sites: tuple[SiteState, ...] = ()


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
        unresolving=frozenset(each.path.caller.datacenter for each in paths if each.source.has_failed_lookups),
    )


def find_issues(evidence: ExposedEvidence) -> list[Issue]:
    """Return the issues of a path. A datacenter that can't serve is a warning while another one serves the callers."""
    found = []
    # Other checks report the first two, and a user's denial is no problem.
    ignored = {"cluster_unreachable", "node_lost", *([DENIED] if evidence.block else [])}
    for finding in find_causes(evidence):
        if finding.code not in ignored and not _is_retired(evidence, finding):
            softened = replace(finding, severity="warning") if _spares_callers(evidence, finding) else finding
            found.append(issues.from_finding(softened, str(evidence.path)))
    return [*found, *_find_open_import(evidence)]


def _is_retired(evidence: ExposedEvidence, finding: Finding) -> bool:
    """Return whether a finding is about a datacenter that the user has moved the Service away from."""
    is_retired = any(each.get("is_retired") for each in evidence.reports)
    return is_retired and finding.code in OUT_OF_SERVICE and _spares_callers(evidence, finding)


def _spares_callers(evidence: ExposedEvidence, finding: Finding) -> bool:
    reports = [report for each in evidence.imports for report in each.values()]
    if finding.code in OUT_OF_SERVICE:
        return not evidence.imports or any(map(can_serve, reports))
    if finding.code in UNUSABLE:
        has_failed_over = evidence.is_elsewhere and all(can_serve(each) for each in reports if each["weight"])
        return has_failed_over or evidence.source.is_namespace_deleted
    return False


def _is_broken(evidence: ExposedEvidence, found: Sequence[Issue]) -> bool:
    """Return whether callers can't use a path. A deleted namespace has no callers."""
    if evidence.source.is_namespace_deleted:
        return evidence.destination.is_namespace_deleted
    if site_causes.is_unserved(evidence):
        return True
    return any(each.severity in BREAKING or each.code in UNUSABLE for each in found if each.code != NOT_ISOLATED)


def _find_open_import(evidence: ExposedEvidence) -> Iterator[Issue]:
    """Yield an error if the last test has found that all pods can use the import, or a warning without a result."""
    path = evidence.path
    dc = evidence.source.datacenter
    if dc is None or dc.admit_all_pods:
        return
    if evidence.source.isolation is None or evidence.source.is_namespace_deleted or not path.exposure.split():
        return
    outcome = isolation_outcomes.get_outcome(path.exposure, path.caller, evidence.source.isolation)
    if outcome in (isolation_outcomes.ISOLATED, isolation_outcomes.ALLOWED):
        return
    opening = isolation_outcomes.describe_opening(path.exposure, str(path.caller))
    command = "meshkit federate" if path.exposure.is_shared else f"meshkit expose verify {path.exposure.full_name}"
    if fault := evidence.source.policy_fault:
        is_open = fault == isolation_outcomes.NO_POLICY or outcome == isolation_outcomes.OPEN
        text = f"{opening} too, because {fault}" if is_open else f"{fault}, so it may be that {opening} too"
        fix = f"restore the policy: {isolation_outcomes.RESTORE_POLICY}"
    elif outcome == isolation_outcomes.OPEN:
        text = f"{opening} too"
        policies = f"{kubectl(evidence.source.context, path.caller.namespace)} get networkpolicies"
        fix = (
            f"narrow the policies that admit all pods ({policies}), or turn on the cluster's enforcement: "
            f"{isolation_outcomes.describe_enforcement(dc)}. Then test again ({command}). "
            f"Or {isolation_outcomes.describe_admission(dc)}"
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
        severity="error" if outcome == isolation_outcomes.OPEN else "warning",
        paths=(str(path),),
    )
