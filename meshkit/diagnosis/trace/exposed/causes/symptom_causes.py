"""Explain why the proxies get no response, with the faults that an exposure shares with all paths.

The proxies notice a dead gateway, a cut link and a lost node in the same way: their peers stop responding.
The trace between the mesh probes passes the same gateways and network, so its findings there count for the exposure.
The silence itself is reported only if no other finding explains it.
"""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.errors import UnreachableError
from meshkit.base.model.federation_state import merge_lost_nodes
from meshkit.base.model.problems import BREAKING, Problem, Problems
from meshkit.diagnosis.trace.common.pod_history import MEMORY_KILL
from meshkit.diagnosis.trace.common.shared_causes import CLUSTER_UNREACHABLE, NODE_LOST, LostNodes, UnreachableCluster
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE, GATEWAY_HOPS
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence
from meshkit.diagnosis.trace.issues import DENIALS
from meshkit.services.expose.pod.proxy_names import UNREACHABLE

ONLY_PROBES = frozenset({"gateway_unknown_service", "sni_unknown", "gateway_wrong_inside_address"})
"""Causes at the gateways that can break the path between the mesh probes without affecting exposures."""


WHOLE_MESH = frozenset({"root_expired", "trust_domain_differs", "consul_volume_full"})
"""Causes outside the gateways that affect all proxies."""


CLUSTERS = Causes[ExposedEvidence](CONTROL_PLANE)


def list_probed(evidence: ExposedEvidence) -> Iterator[Finding]:
    """Yield the findings of the trace between the mesh probes that also concern the exposure."""
    if not (mesh := evidence.mesh):
        return
    findings = [each for each in (mesh.cause, *mesh.other_findings) if each and each.code not in DENIALS]
    is_unexplained = mesh.verdict == "broken" and all(each.severity != "error" for each in findings)
    for each in findings:
        if _is_shared(evidence, each) and (is_unexplained or each.severity != "suspected"):
            yield each


def _is_shared(evidence: ExposedEvidence, finding: Finding) -> bool:
    if finding.code == MEMORY_KILL.code:  # the exposure's own evidence has the gateways' restarts
        return False
    if finding.code == "envoy_slow" and evidence.succeeded and not evidence.is_slow:
        return False  # only the mesh probes' request was slow
    return (finding.hop in GATEWAY_HOPS and finding.code not in ONLY_PROBES) or finding.code in WHOLE_MESH


@CLUSTERS.include(NODE_LOST)
def _observe_lost_nodes(evidence: ExposedEvidence) -> Iterator[LostNodes]:
    """Yield the lost nodes of each cluster, at the first hop that has lost a proxy."""
    probed = {each.datacenter for each in list_probed(evidence) if each.code == NODE_LOST.code}
    for datacenter in dict.fromkeys(side.place.datacenter for side, _ in evidence.sides if side.lost_nodes):
        if datacenter in probed:
            continue
        sides = [(side, hop) for side, hop in evidence.sides if side.place.datacenter == datacenter]
        nodes = merge_lost_nodes(node for side, _ in sides for node in side.lost_nodes)
        hit = [(bool(side.ready), hop) for side, hop in sides if any(pod.lost_node for pod in side.pods)]
        has_replica, hop = min(hit, key=lambda each: each[0], default=(True, CONTROL_PLANE))
        # Until Kubernetes notices the loss, DNS queries also go to that node, which can stall the test request.
        yield LostNodes(datacenter, nodes, hop, has_replica=has_replica, can_explain=evidence.is_unanswered)


@CLUSTERS.include(CLUSTER_UNREACHABLE)
def _observe_unreachable_clusters(evidence: ExposedEvidence) -> Iterator[UnreachableCluster]:
    for side in (evidence.source, evidence.destination):
        if isinstance(side.error, UnreachableError):
            yield UnreachableCluster(side.place.datacenter, side.error, can_explain=not evidence.succeeded)


NO_RESPONSE = "proxies_no_response"
REQUESTS_FAILING = "requests_failing"
CALLER_FAILING = "caller_requests_failing"
CALLER_STALLED = "caller_connections_stalled"
IMPORT_UNREACHABLE = "import_unreachable"
POD_DIFFERS = "application_pod_differs"
EXPLAIN_SILENCE = frozenset(
    {
        CLUSTER_UNREACHABLE.code,
        "proxies_missing",
        "proxies_not_ready",
        "proxies_envoy_silent",
        "proxies_relay_silent",
        "proxies_not_registered",
        "proxies_certificate_expired",
        "gateway_lacks_route",
    }
)
SILENCE = Causes[ExposedEvidence]("source sidecar")


def is_fault(_: ExposedEvidence, _symptom: Finding, other: Finding) -> bool:
    """Return whether another finding explains why calls fail."""
    if other.code == POD_DIFFERS:  # the proxies don't count that pod's answers as failures
        return False
    is_symptom = other.code in (REQUESTS_FAILING, CALLER_FAILING, CALLER_STALLED, IMPORT_UNREACHABLE)
    return other.code == NODE_LOST.code or (other.severity in BREAKING and not is_symptom)


def _can_silence(evidence: ExposedEvidence, _symptom: Finding, other: Finding) -> bool:
    return other.severity in BREAKING and (other.code in EXPLAIN_SILENCE or other in list_probed(evidence))


@SILENCE.add(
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
