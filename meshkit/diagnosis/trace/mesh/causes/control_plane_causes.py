"""Detect problems of nodes, API servers, Consul servers, tokens, replication and gossip.

Requests don't pass the control plane, and Envoys keep their last configuration. So existing connections may still
work, and most of these causes are warnings. A lost node is reported at the hop that has lost pods with it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from meshkit.base import denials
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.diagnosis.trace.common.shared_causes import CLUSTER_UNREACHABLE, NODE_LOST, LostNodes, UnreachableCluster
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.mesh.causes.gateway_causes import list_gateways
from meshkit.diagnosis.trace.mesh.sidecar_evidence import API_SERVER, CONSUL, LEADER, Evidence, PathEnd
from meshkit.mesh.checks import server_checks

NODES = Causes[Evidence](CONTROL_PLANE)


@NODES.include(NODE_LOST)
def _observe_lost_nodes(evidence: Evidence) -> Iterator[LostNodes]:
    found: dict[str, LostNodes] = {}
    ends: tuple[tuple[PathEnd, Hop], ...] = (
        (evidence.source, "source sidecar"),
        (evidence.destination, "destination sidecar"),
    )
    for side, sidecar in ends:
        if side.lost_nodes:
            lost = _locate_lost_nodes(evidence, side, sidecar)
            if side.datacenter not in found or (lost.hop != CONTROL_PLANE and found[side.datacenter].has_replica):
                found[side.datacenter] = lost
    yield from found.values()


def _locate_lost_nodes(evidence: Evidence, side: PathEnd, sidecar: Hop) -> LostNodes:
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


VOLUME_FULL = "consul_volume_full"
SERVERS_DOWN = frozenset({"no_leader", "servers_unreachable"})
SERVERS = Causes[Evidence]("control plane")


def _get_reason(evidence: Evidence, name: str, datacenter: str) -> str:
    error = evidence.find_error(name, datacenter)
    return f": {error.text}" if error else ""


@SERVERS.include(CLUSTER_UNREACHABLE)
def _observe_unreachable_clusters(evidence: Evidence) -> Iterator[UnreachableCluster]:
    for side in evidence.sides:
        if not side.reachable and not denials.is_denial(evidence.find_error(API_SERVER, side.datacenter)):
            yield UnreachableCluster(side.datacenter, evidence.find_error(API_SERVER, side.datacenter))


def _stops_servers(_: Evidence, own: Finding, other: Finding) -> bool:
    is_effect = other.code in {*SERVERS_DOWN, "xds_disconnected"} and other.datacenter == own.datacenter
    return is_effect and own.severity != "note"


@SERVERS.add(
    VOLUME_FULL,
    "the volume of a Consul server is full",
    symptom="existing connections work, but changes fail, and the server loses its leadership",
    evidence="the server has logged that no space is left on the device",
    fix=server_checks.VOLUME_FIX,
    severity="warning",
    leads_to=_stops_servers,
)
def _detect_full_volume(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        for volume in side.full_volumes:
            yield replace(
                server_checks.describe_volume(side.datacenter, volume), severity=None if volume.is_certain else "note"
            )


@SERVERS.add(
    "no_leader",
    "the Consul servers have no leader",
    symptom="existing connections work, but registrations, certificates and intentions can't change",
    evidence="/v1/status/leader returns no address",
    fix="check that a majority of the servers is running, then read their logs: "
    "{kubectl} logs -l component=server --prefix --tail 50",
    severity="suspected",
)
def _detect_no_leader(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        if side.consul and not side.consul.leader and not evidence.find_error(LEADER, side.datacenter):
            yield Problem(f"the Consul servers in {side.datacenter} have no leader", side.datacenter)


@SERVERS.add(
    "servers_unreachable",
    "no Consul server in a datacenter responds",
    symptom="Envoys keep their last configuration, and new Envoys get none",
    evidence="all requests to the API of the Consul servers fail",
    fix="check that the servers are running: {kubectl} describe statefulsets,pods -l component=server",
    severity="warning",
)
def _detect_unreachable_servers(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        is_denied = denials.is_denial(evidence.find_error(CONSUL, side.datacenter))
        if side.reachable and side.consul is None and not is_denied:
            text = f"can't reach a Consul server in {side.datacenter}"
            yield Problem(text + _get_reason(evidence, CONSUL, side.datacenter), side.datacenter)


@SERVERS.add(
    "token_lost",
    "Consul does not recognize an ACL token that the mesh uses",
    symptom="Consul rejects new requests with the token, such as registrations, xDS streams and replication",
    evidence="a token in one of the cluster's Secrets does not exist in Consul",
    fix="create the token again: meshkit federate",
    severity="warning",
)
def _detect_unknown_token(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        has_replication_problem = side.consul is not None and bool(side.consul.replication)
        for name in side.unknown_tokens:
            if name == "replication" and has_replication_problem:
                continue  # replication_stopped reports it
            text = f"the Consul servers in {side.datacenter} don't recognize the {name} token"
            yield Problem(text, side.datacenter)


@SERVERS.add(
    "replication_stopped",
    "a secondary datacenter does not replicate ACLs from the primary",
    symptom="the secondary datacenter rejects new tokens and does not apply changed policies",
    evidence="/v1/acl/replication in the secondary datacenter reports that replication is not running or failed",
    fix="restore the replication token with meshkit federate. If replication still fails, search the server log: "
    "{server_logs} | grep -i replicat",
    severity="warning",
)
def _detect_replication_problem(evidence: Evidence) -> Problems:
    for side in evidence.sides:
        if side.consul and side.consul.replication:
            yield Problem(f"{side.datacenter}: {side.consul.replication}", side.datacenter)


@SERVERS.add(
    "wan_member_failed",
    "Serf marks a Consul server as failed",
    symptom="catalog queries across datacenters fail, and changes in the other datacenter don't arrive",
    evidence="the list of WAN members contains a server with the status failed",
    fix="fix network and gateway problems first. Consul then recovers within 1 minute, "
    "or within 15 minutes after a node failure. Check the servers with: meshkit status",
    severity="warning",
)
def _detect_failed_members(evidence: Evidence) -> Problems:
    lost = set()
    for side in evidence.sides:
        lost |= {f"{pod}.{side.datacenter}" for node in side.lost_nodes for pod in node.pods}
    for side in evidence.sides:
        members = side.consul.wan if side.consul else {}
        failed = sorted(name for name, status in members.items() if status == "failed" and name not in lost)
        if failed:
            yield Problem(f"{side.datacenter} marks {', '.join(failed)} as failed", side.datacenter)


@SERVERS.add(
    "servers_apart",
    "the source's Consul servers get no response from the destination's Consul servers",
    symptom="the source's sidecar does not receive changes of the destination, such as new instances",
    evidence="a catalog query for the other datacenter fails",
    fix="find the failing connection between the datacenters: meshkit check",
    severity="warning",
)
def _detect_no_answer_across(evidence: Evidence) -> Problems:
    view = evidence.source.consul
    if view and view.peers is None and evidence.route.crosses:
        here = evidence.source.datacenter
        there = evidence.destination.datacenter
        yield Problem(f"the Consul servers in {here} get no response from the Consul servers in {there}", here)
