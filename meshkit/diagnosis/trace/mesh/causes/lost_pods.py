"""Recognize findings that only follow from pods on a lost node, so that their fixes would mislead."""

from __future__ import annotations

from meshkit.diagnosis.trace.common.clusters import NODE_LOST
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.mesh.evidence import Evidence


def has_lost_gateway(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether a lost node explains an unready gateway pod."""
    is_hit = any(side.lost_gateways for side in evidence.sides if side.datacenter == finding.datacenter)
    return other.code == NODE_LOST.code and is_hit


def is_sent_to_lost_node(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether Services and load balancers still send a hop's connections to pods on a lost node."""
    unnoticed = [side for side in evidence.sides if any(not node.is_reported for node in side.lost_nodes)]
    is_hit = any(side.lost_gateways if finding.hop in GATEWAY_HOPS else side.lost_instances for side in unnoticed)
    return other.code == NODE_LOST.code and is_hit
