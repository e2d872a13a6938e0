"""Detect nodes that don't respond."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.common.clusters import NODE_LOST, LostNodes
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd

CAUSES = Causes[Evidence](CONTROL_PLANE)


@CAUSES.include(NODE_LOST)
def _observe_lost_nodes(evidence: Evidence) -> Iterator[LostNodes]:
    found: dict[str, LostNodes] = {}
    ends: tuple[tuple[PathEnd, Hop], ...] = (
        (evidence.source, "source sidecar"),
        (evidence.destination, "destination sidecar"),
    )
    for side, sidecar in ends:
        if side.lost_nodes:
            lost = _locate(evidence, side, sidecar)
            if side.datacenter not in found or (lost.hop != CONTROL_PLANE and found[side.datacenter].has_replica):
                found[side.datacenter] = lost
    yield from found.values()


def _locate(evidence: Evidence, side: PathEnd, sidecar: Hop) -> LostNodes:
    """Return the lost nodes of one end at the hop that has lost pods."""
    create = partial(LostNodes, side.datacenter, side.lost_nodes)
    if side.has_lost_service:
        return create(sidecar, has_replica=False)
    for end, hop in list_gateways(evidence):
        if end is side and side.lost_gateways:
            return create(hop, has_replica=bool(side.gateway_ready), can_explain=not evidence.succeeded)
    if side.lost_instances and side is evidence.destination:
        return create(sidecar, can_explain=not evidence.succeeded)
    return create(CONTROL_PLANE)
