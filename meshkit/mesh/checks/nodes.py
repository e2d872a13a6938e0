"""Check that the nodes of the mesh's pods respond, and that one failure can't stop all replicas."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation_state import (
    Crowding,
    DatacenterState,
    FederationState,
    ReplicaGroup,
    describe_lost_nodes,
)
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.check import Check

NOUNS: dict[ReplicaGroup, str] = {"servers": "Consul servers", "gateways": "mesh gateways", "proxies": "proxies"}
SERVERS: tuple[ReplicaGroup, ...] = ("servers",)
REPLICAS: tuple[ReplicaGroup, ...] = ("gateways", "proxies")
SERVERS_FIRST = "first run at least three ready servers, so that one can move. List them: "


def _find_lost(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if dc.lost_nodes:
            command = f"{kubectl(dc.context)} describe node {dc.lost_nodes[0].name}"
            hint = f"start or replace the node; the mesh then recovers by itself. Check the node with: {command}"
            yield Problem(f"{dc.name}: {describe_lost_nodes(dc.lost_nodes)}", dc.name, fix=hint)


def _find_crowded(groups: Collection[ReplicaGroup], state: FederationState) -> Problems:
    for dc in state.datacenters:
        for found in (each for each in dc.crowding or () if each.group in groups):
            where = f" in namespace {found.namespace}" if found.group == "proxies" else ""
            place = f"on node {found.name}" if found.domain == "node" else f"in zone {found.name}"
            text = f"{dc.name}: all {found.replicas} {NOUNS[found.group]}{where} run {place}"
            yield Problem(text, dc.name, fix=_create_move_hint(dc, found))


def _has_nodes(state: FederationState) -> bool:
    return any(dc.crowding is not None for dc in state.datacenters)


def _create_move_hint(dc: DatacenterState, found: Crowding) -> str:
    command = kubectl(dc.context, found.namespace)
    if not found.pod:
        return f"{SERVERS_FIRST}{kubectl(dc.context, found.namespace)} get pods -l component=server -o wide"
    # kubectl would wait for the pod that a StatefulSet creates with the same name.
    objects = " ".join([*(f"pvc/{claim}" for claim in found.claims), f"pod/{found.pod}"])
    if found.claims:
        return (
            "move one server without its volume, which can't move; the server copies its data from the other servers: "
            f"{command} delete {objects} --wait=false"
        )
    return f"delete one pod, so that the scheduler places it elsewhere: {command} delete {objects} --wait=false"


LOST = Check(
    code="node_not_responding",
    category="nodes",
    fact="all nodes with pods of the mesh respond",
    fix="start or replace the node; the mesh then recovers by itself. List the pods with: {kubectl} get pods -o wide",
    detect=_find_lost,
    needs="cluster",
    codes=frozenset({"node_lost"}),
)

SPREADING = (
    Check(
        code="servers_not_spread",
        category="nodes",
        fact="the Consul servers don't all share a node or a zone",
        fix="delete one server's pod, and its claim if the volume is zonal. Find them with: "
        "{kubectl} get pods,pvc -l component=server -o wide",
        detect=partial(_find_crowded, SERVERS),
        needs="cluster",
        severity="warning",
        applies=_has_nodes,
    ),
    Check(
        code="replicas_not_spread",
        category="nodes",
        fact="the mesh gateways, and the proxies of each namespace, don't all share a node or a zone",
        fix="delete one pod, so that the scheduler places it elsewhere. Find the gateways with: "
        "{kubectl} get pods -l component=mesh-gateway -o wide",
        detect=partial(_find_crowded, REPLICAS),
        needs="cluster",
        severity="warning",
        applies=_has_nodes,
    ),
)
"""Checks that run only if the nodes of at least one cluster can be listed."""
