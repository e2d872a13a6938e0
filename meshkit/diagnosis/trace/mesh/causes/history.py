"""Detect what recently happened to the pods of a path."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import timedelta

from meshkit.base.model.problems import Problems
from meshkit.diagnosis.trace.cause import Causes
from meshkit.diagnosis.trace.evidence import list_manifests
from meshkit.diagnosis.trace.mesh.causes.gateways import list_gateways
from meshkit.diagnosis.trace.mesh.components import list_sidecars
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.diagnosis.trace.path_restarts import PathRestart, detect_memory_kills
from meshkit.diagnosis.trace.pod_history import list_restarts
from meshkit.mesh.consul.envoy import CONTAINERS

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


@CAUSES.add(
    "recent_oom_kill",
    "a container on the path recently ran out of memory",
    symptom="the path works now, but requests failed during the restart, and will probably fail again",
    evidence="the status of a service's or gateway's pod shows an exit with the reason OOMKilled in the last hour",
    fix="give the container that the evidence names more memory",
    severity="warning",
)
def _detect_memory_kill(evidence: Evidence) -> Problems:
    if evidence.succeeded:
        yield from detect_memory_kills(list_path_restarts(evidence))
