"""Detect the failures that the proxies notice after many faults. Other findings usually explain them."""

from __future__ import annotations

from meshkit.base.model.problems import BREAKING, Problem, Problems
from meshkit.diagnosis.trace.common.clusters import CLUSTER_UNREACHABLE, NODE_LOST
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.exposed.causes.federation import list_probed
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.pod.proxy_names import UNREACHABLE

NO_RESPONSE = "proxies_no_response"
REQUESTS_FAILING = "requests_failing"
CALLER_FAILING = "caller_requests_failing"
CALLER_STALLED = "caller_connections_stalled"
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
    is_symptom = other.code in (REQUESTS_FAILING, CALLER_FAILING, CALLER_STALLED, IMPORT_UNREACHABLE)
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
