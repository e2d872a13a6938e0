"""Detect packets that a NetworkPolicy, a CNI plugin or a node's firewall drops inside a cluster."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import components, measurement_keys, request_progress
from meshkit.diagnosis.trace.mesh.causes import gateways, nat
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.envoy_admin import EnvoyCluster

ALL_ADDRESSES = ("0.0.0.0", "::", "0:0:0:0:0:0:0:0")  # noqa: S104 - addresses that others listen on
DROPPED = frozenset({"timeout_connect", "unreachable", "no_route", "prohibited"})

CAUSES = Causes[Evidence]("source gateway")


@CAUSES.add(
    "packets_dropped",
    "packets inside a cluster are dropped",
    symptom="connections fail, although the target is ready or listening",
    evidence="some connections inside the cluster fail, but connections from other pods succeed, "
    "or the target is ready or listening",
    fix="check the CNI plugin's log, and look for a NetworkPolicy that blocks the connection: "
    "{kubectl_all} get networkpolicies -A",
    explained_by=nat.has_other_reason,
)
def _detect_dropped(evidence: Evidence) -> Problems:
    here = evidence.source.datacenter
    there = evidence.destination.datacenter
    for side, hop in gateways.list_gateways(evidence):
        _, by_pod = gateways.get_local_connections(evidence, side)
        if by_pod and by_pod.reason in DROPPED and side.gateway_ready:  # kubelet's readiness probe comes from the node
            text = f"other pods in {side.datacenter} can't connect to the mesh gateway's pod, although it is ready"
            yield Problem(text, side.datacenter, hop)
    if _is_dropped_before_gateway(evidence):
        text = f"packets from {evidence.route.source} to its gateway are dropped, but packets from other pods arrive"
        yield Problem(text, here, "source gateway")
    if _is_dropped_after_gateway(evidence):
        text = f"packets between the gateways of {here} and {there} are dropped, but packets from other pods arrive"
        yield Problem(text, here, "network")
    pod = evidence.destination.pod
    if pod and _is_listening(evidence) and _is_dropped_before_sidecar(evidence):
        found = evidence.measurements.get(measurement_keys.SIDECAR)
        how = f"fail: {found.reason}" if found and not found.ok else "are dropped"
        yield Problem(
            f"the sidecar in pod {pod.name} is listening, but connections to it {how}", hop="destination sidecar"
        )


def _is_dropped_before_gateway(evidence: Evidence) -> bool:
    """Return whether the gateway never receives the sidecar's connection, but receives one from another pod."""
    sidecar = evidence.source.sidecar
    end_to_end = evidence.measurements.get(measurement_keys.END_TO_END)
    cluster = request_progress.find_service_cluster(sidecar, evidence.route.destination)
    known = evidence.source.consul.lan_gateways if evidence.source.consul else ()
    if not (_uses_one_gateway(evidence) and cluster and _has_only(cluster, known) and end_to_end and end_to_end.ok):
        return False
    gateway = evidence.source.gateway
    onward = request_progress.find_datacenter_cluster(gateway, evidence.route.destination.datacenter)
    has_timed_out = evidence.request is not None and evidence.request.ended == "timeout"
    is_sent = has_timed_out and request_progress.has_opened_connection(sidecar, cluster)
    return is_sent and onward is not None and not request_progress.has_opened_connection(gateway, onward)


def _is_dropped_after_gateway(evidence: Evidence) -> bool:
    """Return whether only the source gateway can't connect to the destination's gateway, but other pods can."""
    gateway = evidence.source.gateway
    cluster = request_progress.find_datacenter_cluster(gateway, evidence.route.destination.datacenter)
    names = (measurement_keys.FORWARD, measurement_keys.AT_REMOTE_GATEWAY)
    others = [evidence.measurements.get(name) for name in names]
    if not (_uses_one_gateway(evidence) and all(found is not None and found.ok for found in others)):
        return False
    end_to_end = evidence.measurements.get(measurement_keys.END_TO_END)
    known = evidence.source.consul.gateways.get(evidence.destination.datacenter, ()) if evidence.source.consul else ()
    is_lost = request_progress.has_opened_connection(gateway, cluster) and not request_progress.has_carried_bytes(
        gateway, cluster
    )
    return bool(is_lost and cluster and _has_only(cluster, known) and end_to_end and not end_to_end.ok)


def _has_only(cluster: EnvoyCluster, known: tuple[tuple[str, int], ...]) -> bool:
    """Return whether an Envoy uses only the address that the probes tried."""
    return len(known) == 1 and cluster.healthy == known


def _uses_one_gateway(evidence: Evidence) -> bool:
    """Return whether the path uses the source's gateway, and no other replica can explain different results."""
    is_known = not evidence.find_error("source gateway") and not components.has_unresponsive_replica(evidence)
    return evidence.route.crosses and components.find_gateway_mode(evidence) != "remote" and is_known


def _is_listening(evidence: Evidence) -> bool:
    """Return whether the destination's sidecar listens on its registered address and port."""
    pod = evidence.destination.pod
    proxy = evidence.destination.sidecar
    entry = components.find_sidecar(evidence.destination)
    if pod is None or entry is None or entry.address != pod.address:
        return False
    places = {*(pod.listening or ()), *(proxy.listeners.values() if proxy else ())}
    return any(port == entry.port and host in {entry.address, *ALL_ADDRESSES} for host, port in places)


def _is_dropped_before_sidecar(evidence: Evidence) -> bool:
    """Return whether packets to the destination's sidecar are dropped, from all pods or only from the gateway."""
    found = evidence.measurements.get(measurement_keys.SIDECAR)
    if found and found.reason in DROPPED | {"refused"}:
        return True
    by_gateway = evidence.measurements.get(measurement_keys.AT_OWN_GATEWAY)
    direct = evidence.measurements.get(measurement_keys.AT_SIDECAR)
    cluster = request_progress.find_service_cluster(evidence.destination.gateway, evidence.route.destination)
    is_sent = request_progress.has_opened_connection(evidence.destination.gateway, cluster)
    has_arrived = evidence.destination.sidecar is None or request_progress.has_accepted(evidence.destination.sidecar)
    is_only = not evidence.find_error("destination gateway") and not components.has_unresponsive_replica(evidence)
    fails_at_gateway = by_gateway and not by_gateway.ok and direct and direct.ok
    return bool(is_only and fails_at_gateway and is_sent and not has_arrived)
