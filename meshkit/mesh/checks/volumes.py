"""Check that the Consul servers can write to their volumes."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.model.federation_state import FederationState, FullVolume
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.check import Check, create_unreadable

ENLARGE = "raise spec.resources.requests.storage in the server's claim"
FIX = ENLARGE + ". List the claims: {kubectl} get pvc"


def describe(datacenter: str, volume: FullVolume) -> Problem:
    """Return the problem that checks and traces report for a volume."""
    fix = f"free space on the disk of the pod's node. Find the node: {{kubectl}} describe pod {volume.pod}"
    if volume.claim:
        fix = f"{ENLARGE}: {{kubectl}} edit pvc {volume.claim}"
    state = "is full, so Consul can't store changes" if volume.is_certain else "was full minutes ago, and may still be"
    return Problem(f"{datacenter}: the volume of {volume.pod} {state}", datacenter, fix=fix)


def _find_full(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.volumes_error:
            text = f"could not check the servers' volumes: {dc.volumes_error}"
            yield replace(create_unreadable(dc.name, text), is_unreadable=True)
        for volume in dc.full_volumes:
            yield replace(describe(dc.name, volume), severity="error" if volume.is_certain else "warning")


FULL = Check(
    code="server_volume_full",
    category="servers",
    fact="no Consul server reports a full volume",
    fix=FIX,
    detect=_find_full,
    needs="cluster",
)
