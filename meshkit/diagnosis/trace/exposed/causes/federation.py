"""Report the problems of the hops that an exposure shares with all paths: gateways, the network and the clusters."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.errors import UnreachableError
from meshkit.base.model.federation_state import merge_lost_nodes
from meshkit.diagnosis.trace.common.clusters import CLUSTER_UNREACHABLE, NODE_LOST, LostNodes, UnreachableCluster
from meshkit.diagnosis.trace.common.path_restarts import MEMORY_KILL
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE, GATEWAY_HOPS
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.issues import DENIALS

ONLY_PROBES = frozenset({"gateway_unknown_service", "sni_unknown", "gateway_wrong_inside_address"})
"""Causes at the gateways that can break the path between the mesh probes without affecting exposures."""


WHOLE_MESH = frozenset({"root_expired", "trust_domain_differs", "consul_volume_full"})
"""Causes outside the gateways that affect all proxies."""


CAUSES = Causes[ExposedEvidence](CONTROL_PLANE)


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


@CAUSES.include(NODE_LOST)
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


@CAUSES.include(CLUSTER_UNREACHABLE)
def _observe_unreachable_clusters(evidence: ExposedEvidence) -> Iterator[UnreachableCluster]:
    for side in (evidence.source, evidence.destination):
        if isinstance(side.error, UnreachableError):
            yield UnreachableCluster(side.place.datacenter, side.error, can_explain=not evidence.succeeded)
