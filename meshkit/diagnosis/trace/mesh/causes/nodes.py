"""Detect nodes that don't respond, and the other findings that only follow from them."""

from __future__ import annotations

from meshkit.base.model.nodes import describe_lost
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.cause import Causes, Finding
from meshkit.diagnosis.trace.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd

NODE_LOST = "node_lost"
GATEWAY_HOPS: tuple[Hop, ...] = ("source gateway", "network", "destination gateway")
LOST_PACKETS = frozenset(
    {"service_address_dead", "gateway_pod_unreachable", "gateway_partly_reachable", "packets_dropped", "packet_loss"}
)
"""Causes that appear while Services and load balancers still send connections to pods on a lost node."""

CAUSES = Causes[Evidence](CONTROL_PLANE)


@CAUSES.add(
    NODE_LOST,
    "a node with pods of the mesh doesn't respond",
    symptom="replicas on other nodes take over. Until Kubernetes notices the loss, some connections can time out",
    evidence="Kubernetes reports the node as NotReady, or port forwards to the node fail while other nodes respond",
    fix="start or replace the node; the mesh then recovers by itself. Check the node with: "
    "{kubectl_all} describe node {node}",
    severity="warning",
)
def _detect_lost_nodes(evidence: Evidence) -> Problems:
    found: dict[str, Problem] = {}
    ends: tuple[tuple[PathEnd, Hop], ...] = (
        (evidence.source, "source sidecar"),
        (evidence.destination, "destination sidecar"),
    )
    for side, sidecar in ends:
        if side.lost_nodes:
            hop, severity = _locate(evidence, side, sidecar)
            text = f"{side.datacenter}: {describe_lost(side.lost_nodes)}"
            if side.datacenter not in found or (hop != CONTROL_PLANE and found[side.datacenter].severity != "error"):
                found[side.datacenter] = Problem(
                    text, side.datacenter, hop, names={"node": side.lost_nodes[0].name}, severity=severity
                )
    yield from found.values()


def _locate(evidence: Evidence, side: PathEnd, sidecar: Hop) -> tuple[Hop, Severity]:
    """Return the hop that has lost pods. The loss breaks the path if the hop has no other pod."""
    partly: Severity = "warning" if evidence.succeeded else "suspected"
    if side.has_lost_service:
        return sidecar, "error"
    for end, hop in list_gateways(evidence):
        if end is side and side.lost_gateways:
            return hop, partly if side.gateway_ready else "error"
    if side.lost_instances and side is evidence.destination:
        return sidecar, partly
    return CONTROL_PLANE, "warning"


def is_consequence(evidence: Evidence, finding: Finding) -> bool:
    """Return whether a finding only follows from pods on a lost node, so that its fix would mislead."""
    for side in evidence.sides:
        if side.lost_gateways and (finding.code, finding.datacenter) == ("gateway_degraded", side.datacenter):
            return True
        is_unnoticed = any(not node.is_reported for node in side.lost_nodes)
        is_hit = side.lost_gateways if finding.hop in GATEWAY_HOPS else side.lost_instances
        if is_unnoticed and is_hit and finding.code in LOST_PACKETS:
            return True
    return False
