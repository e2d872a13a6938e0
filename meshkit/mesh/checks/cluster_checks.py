"""Check the clusters below the mesh: their API servers, clocks, drift and nodes.

These checks need no answer from Consul, and their failures explain many others. Nodes count only if they run pods of
the mesh. They must respond, and the loss of one node or zone must not stop all replicas of a component.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from meshkit.base import denials
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation_state import (
    Crowding,
    DatacenterState,
    FederationState,
    ReplicaGroup,
    describe_lost_nodes,
    find_skew,
)
from meshkit.base.model.problems import Problem, Problems
from meshkit.mesh.checks.health_check import UNREADABLE_HINT, Check, create_unreadable


def _find_unreachable(state: FederationState) -> Problems:
    for dc in state.datacenters:
        if denials.is_denial(dc.error):
            yield Problem(
                dc.error, dc.name, fix=denials.choose_hint(dc.error), code="permission_denied", is_unreadable=True
            )
        elif dc.error:
            yield Problem(dc.error, dc.name)


def _find_skew(state: FederationState) -> Problems:
    if skew := find_skew({dc.name: dc.skew_s for dc in state.datacenters if not dc.error}):
        yield Problem(str(skew), skew.behind)


def _find_drift(state: FederationState) -> Problems:
    if any(denials.is_denial(dc.drift_error) for dc in state.datacenters):
        text = "the clusters were not compared with the desired state, which needs permissions such as reading Secrets"
        yield Problem(text, fix="let an administrator compare them: meshkit federate --dry-run")
    for dc in state.datacenters:
        if dc.drift_error and not denials.is_denial(dc.drift_error):
            yield create_unreadable(dc.name, dc.drift_error)
        for difference in dc.drift:
            yield Problem(f"{dc.name}: {difference}", dc.name)


REACHABLE = Check(
    code="api_server_unreachable",
    category="clusters",
    fact="all API servers are reachable",
    fix=UNREADABLE_HINT,
    detect=_find_unreachable,
    needs="nothing",
    codes=frozenset({"cluster_unreachable"}),
)
DRIFT = Check(
    code="configuration_drift",
    category="clusters",
    fact="all clusters match the desired state",
    fix="show the differences with meshkit federate --dry-run, then apply the desired state: meshkit federate",
    detect=_find_drift,
    needs="cluster",
    severity="warning",
)
CLUSTER_CHECKS = (
    REACHABLE,
    Check(
        code="clocks_differ",
        category="clusters",
        fact="the clocks of all clusters agree within 30 s",
        fix="synchronize the clocks of the nodes with NTP",
        detect=_find_skew,
        needs="cluster",
        codes=frozenset({"clock_skew"}),
    ),
    DRIFT,
)


NOUNS: dict[ReplicaGroup, str] = {"servers": "Consul servers", "gateways": "mesh gateways", "proxies": "proxies"}
SERVER_GROUPS: tuple[ReplicaGroup, ...] = ("servers",)
REPLICA_GROUPS: tuple[ReplicaGroup, ...] = ("gateways", "proxies")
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


LOST_NODES = Check(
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
        detect=partial(_find_crowded, SERVER_GROUPS),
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
        detect=partial(_find_crowded, REPLICA_GROUPS),
        needs="cluster",
        severity="warning",
        applies=_has_nodes,
    ),
)
"""Checks that run only if the nodes of at least one cluster can be listed."""
