"""Detect the failures that the proxies notice after many faults. Other findings usually explain them."""

from __future__ import annotations

from meshkit.base.model.problems import BREAKING, Problem, Problems
from meshkit.base.model.shared_exposure import is_controller
from meshkit.base.model.thresholds import is_lossy
from meshkit.diagnosis.trace.common.clusters import CLUSTER_UNREACHABLE, NODE_LOST
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.exposed.causes.federation import list_probed
from meshkit.diagnosis.trace.exposed.causes.proxies import APPLICATION_LOGS
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.pod.names import UNREACHABLE
from meshkit.services.expose.pod.status import is_failing

NO_RESPONSE = "proxies_no_response"
REQUESTS_FAILING = "requests_failing"
IMPORT_UNREACHABLE = "import_unreachable"
EXPLAIN_SILENCE = frozenset(
    {
        CLUSTER_UNREACHABLE.code,
        "proxies_missing",
        "proxies_not_ready",
        "proxies_envoy_silent",
        "proxies_not_registered",
        "proxies_certificate_expired",
        "gateway_lacks_route",
    }
)
CAUSES = Causes[ExposedEvidence]("source sidecar")


def is_fault(_: ExposedEvidence, _symptom: Finding, other: Finding) -> bool:
    """Return whether another finding explains why calls fail."""
    is_symptom = other.code in (REQUESTS_FAILING, IMPORT_UNREACHABLE)
    return other.code == NODE_LOST.code or (other.severity in BREAKING and not is_symptom)


def _can_silence(evidence: ExposedEvidence, _symptom: Finding, other: Finding) -> bool:
    return other.severity in BREAKING and (other.code in EXPLAIN_SILENCE or other in list_probed(evidence))


@CAUSES.add(
    NO_RESPONSE,
    "the caller's proxies get no response from the destination's proxies",
    symptom="requests fail, or go to another datacenter",
    evidence="the caller's proxies report the datacenter as unreachable, and no other cause explains that",
    fix="check that NetworkPolicies let the proxies and the mesh gateways connect, then run: meshkit check --deep",
    severity="suspected",
    explained_by=_can_silence,
)
def _detect_unreachable(evidence: ExposedEvidence) -> Problems:
    if details := sorted({each["detail"] or "timeout" for each in evidence.reports if each["state"] == UNREACHABLE}):
        text = f"the proxies in {evidence.path.caller} get no response from {evidence.path.server}: {details[0]}"
        yield Problem(text, fix="" if evidence.answer else "find the broken hop: {trace}")


@CAUSES.add(
    REQUESTS_FAILING,
    "the recent requests of callers have failed",
    hop="service",
    symptom="callers get server errors or no responses, or their TCP connections close at once",
    evidence="in a calling proxy, a fifth of the recent requests have failed; more than 1% is a warning",
    fix="read the application's log if a trace works, because then only some requests fail. To trace, run: {trace}",
    severity="suspected",
    explained_by=is_fault,
)
def _detect_failed_requests(evidence: ExposedEvidence) -> Problems:
    path = evidence.path
    if is_controller(path.exposure):  # polls fail at each start, and controllers report lasting failures
        return
    found = [each for page in evidence.source.serving.values() if (each := page.get("outcomes", {}).get(path.key))]
    if not found or evidence.is_elsewhere:
        return
    worst = max(found, key=lambda each: (is_failing(each), each["failed"]))
    if is_lossy(worst["failed"], worst["requests"]):
        unit = "connections" if path.port.protocol == "tcp" else "requests"
        outcome = "got no response" if worst["unanswered"] == worst["failed"] else "failed"
        yield Problem(
            f"{worst['failed']} of the last {worst['requests']} {unit} from {path.caller} to {path.address} {outcome}",
            severity="suspected" if is_failing(worst) else "warning",
            fix=f"find the failed {unit} in the application's log: {APPLICATION_LOGS}" if evidence.answer else "",
        )
