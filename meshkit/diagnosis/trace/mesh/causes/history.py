"""Detect what recently happened to the pods of a path."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.path_restarts import MEMORY_KILL, PathRestart
from meshkit.diagnosis.trace.common.pod_history import list_restarts
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.components import list_sidecars
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.envoy_admin import CONTAINERS

CAUSES = Causes[Evidence]("service")


def list_path_restarts(evidence: Evidence) -> Iterator[PathRestart]:
    """Yield the recent restarts of the sidecars, the gateways and the destination's instances."""
    groups = [(side, hop, list_manifests([side.pod, *side.other_pods])) for side, hop in list_sidecars(evidence)]
    groups += [(side, hop, list_manifests(side.gateway_pods)) for side, hop in list_gateways(evidence)]
    for side, hop, pods in groups:
        now = evidence.taken_at + timedelta(seconds=side.skew_s or 0)
        for restart in (each for pod in pods for each in list_restarts(pod, now)):
            is_service = hop == "destination sidecar" and restart.container not in CONTAINERS
            yield PathRestart(restart, "service" if is_service else hop, side.datacenter, context=side.context)


@CAUSES.include(MEMORY_KILL)
def _observe_restarts(evidence: Evidence) -> Iterator[Iterable[PathRestart]]:
    if evidence.succeeded:
        yield list_path_restarts(evidence)
