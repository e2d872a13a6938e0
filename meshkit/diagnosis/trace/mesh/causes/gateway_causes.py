"""Detect mesh gateways that are down, not registered in Consul, registered at a wrong address or without a route.

The causes compare three views of each gateway: its Kubernetes objects, its registration in Consul, and its Envoy.
Test connections from the gateway's own cluster tell a dead Service from a dead pod.
Findings that only follow from pods on a lost node are left out, because their fixes would mislead.
"""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.common.shared_causes import NODE_LOST
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.sidecar_evidence import (
    FEDERATION_STATES,
    GATEWAYS,
    Evidence,
    Measurement,
    PathEnd,
    list_path_envoys,
)


def _has_lost_gateway(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether a lost node explains an unready gateway pod."""
    is_hit = any(side.lost_gateways for side in evidence.sides if side.datacenter == finding.datacenter)
    return other.code == NODE_LOST.code and is_hit


def is_sent_to_lost_node(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether Services and load balancers still send a hop's connections to pods on a lost node."""
    unnoticed = [side for side in evidence.sides if any(not node.is_reported for node in side.lost_nodes)]
    is_hit = any(side.lost_gateways if finding.hop in GATEWAY_HOPS else side.lost_instances for side in unnoticed)
    return other.code == NODE_LOST.code and is_hit


NOT_CONNECTED = frozenset({"timeout_connect", "unreachable", "no_route", "refused"})
MAX_OUTPUT_LENGTH = 160

CAUSES = Causes[Evidence]("destination gateway")


def list_gateways(evidence: Evidence) -> Iterator[tuple[PathEnd, Hop]]:
    """Yield the ends of the path whose gateways the path uses, with the gateways' hops.

    In mesh gateway mode remote, sidecars connect to the other datacenter's gateway directly.
    """
    if evidence.route.crosses:
        if sidecar_evidence.find_gateway_mode(evidence) != "remote":
            yield evidence.source, "source gateway"
        yield evidence.destination, "destination gateway"


def is_up(side: PathEnd) -> bool:
    """Return whether a gateway pod is ready, or True if that is unknown."""
    return side.gateway_ready is None or side.gateway_ready > 0


def get_local_connections(evidence: Evidence, side: PathEnd) -> tuple[Measurement | None, Measurement | None]:
    """Return the results of connecting to a gateway from its own cluster: to its Service and to its pod."""
    is_source = side is evidence.source
    name = measurement_keys.SOURCE_GATEWAY if is_source else measurement_keys.DESTINATION_GATEWAY
    return evidence.measurements.get(name), evidence.measurements.get(name + measurement_keys.POD_SUFFIX)


def has_wrong_address(evidence: Evidence) -> bool:
    """Return whether a gateway is registered at a wrong address."""
    return any(True for _ in _detect_wrong_address(evidence))


@CAUSES.add(
    "gateway_down",
    "a mesh gateway is not running",
    symptom="no traffic passes between the datacenters, including gossip and replication",
    evidence="the gateway's Deployment has no ready pod",
    fix="find out why pods are missing or not ready: {kubectl} describe deployments,pods -l component=mesh-gateway",
)
def _detect_down(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        if is_up(side) or (evidence.succeeded and side.gateway is not None):
            continue  # pods on a NotReady node are marked not ready but may still serve traffic
        desired = side.gateway_desired or 0
        reasons = [reason for pod in side.gateway_pods for reason in pod.not_ready_reasons]
        why = "; ".join(reasons) or side.gateway_failure
        state = f"0 of {desired} pods are ready" if desired else "its Deployment is missing or scaled to 0"
        text = f"mesh gateway of {side.datacenter}: {state}{f' ({why})' if why else ''}"
        scale = (
            "restore a missing Deployment with meshkit federate, or scale it up: {kubectl} scale deployment "
            "consul-mesh-gateway --replicas=1"
        )
        yield Problem(text, side.datacenter, hop, fix="" if desired else scale)


@CAUSES.add(
    "gateway_not_known",
    "Consul in the source's datacenter has no address for a mesh gateway that the path needs",
    hop="source gateway",
    symptom="the source's sidecar has no endpoint for the destination",
    evidence="the federation states or the catalog contain no mesh gateway",
    fix="check with meshkit check whether all datacenters reach the primary datacenter. Then check in the gateway's "
    "log whether it was registered: {kubectl} logs -l component=mesh-gateway --all-containers --tail 50",
)
def _detect_unknown(evidence: Evidence) -> Problems:
    view = evidence.source.consul
    here = evidence.source.datacenter
    there = evidence.destination.datacenter
    if view is None or not evidence.route.crosses:
        return
    if not evidence.find_error(FEDERATION_STATES, here) and not view.gateways.get(there):
        text = f"Consul in {here} has no address for the mesh gateway of {there}"
        names = {"kubectl": kubectl(evidence.destination.context, evidence.destination.namespace)}
        yield Problem(text, here, "source gateway", names)
    uses_own = sidecar_evidence.find_gateway_mode(evidence) != "remote"
    if uses_own and not evidence.find_error(GATEWAYS, here) and not view.lan_gateways:
        yield Problem(f"the Consul catalog in {here} contains no mesh gateway", here, "source gateway")


@CAUSES.add(
    "gateway_critical",
    "all mesh gateways of a datacenter fail a Consul health check",
    symptom="Consul removes the gateways from the configuration of all Envoys (response flag UH)",
    evidence="each of the datacenter's gateways has a critical health check in the Consul catalog",
    fix="fix the problem that the health check reports. Show the pods with: "
    "{kubectl} describe pods -l component=mesh-gateway",
)
def _detect_critical(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        if side.consul and side.consul.gateways_critical:
            check = side.consul.gateways_critical[0]
            output = f": {shorten(check.output, MAX_OUTPUT_LENGTH)}" if check.output else ""
            text = f"all mesh gateways of {side.datacenter} fail the health check {check.name}{output}"
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "gateway_wrong_address",
    "a mesh gateway is registered at a wrong address",
    hop="network",
    symptom="connections between the datacenters time out or reach another server",
    evidence="the address in the federation states differs from the gateway's Service",
    fix="register the current address: meshkit federate",
)
def _detect_wrong_address(evidence: Evidence) -> Problems:
    """Report gateways that are registered at a wrong address.

    The path depends only on the address of the destination's gateway. Consul servers use the addresses of both
    gateways.
    """
    if not evidence.route.crosses:
        return
    for here, there in ((evidence.source, evidence.destination), (evidence.destination, evidence.source)):
        known = here.consul.gateways.get(there.datacenter, ()) if here.consul else ()
        real = there.gateway_address
        wrong = [f"{host}:{port}" for host, port in known if real and (host, port) != real]
        if real and wrong and not _can_connect(evidence, here):
            text = (
                f"{here.datacenter} connects to the mesh gateway of {there.datacenter} at {', '.join(wrong)}, but its "
                f"address is {real[0]}:{real[1]}"
            )
            severity: Severity | None = None if here is evidence.source else "warning"
            yield Problem(text, there.datacenter, "network", severity=severity)


def _can_connect(evidence: Evidence, here: PathEnd) -> bool:
    """Return whether the registered address works. A gateway can have addresses that its Service does not list."""
    names = (
        (measurement_keys.FORWARD, measurement_keys.AT_REMOTE_GATEWAY)
        if here is evidence.source
        else (measurement_keys.REVERSE,)
    )
    return all(name in evidence.measurements and evidence.measurements[name].ok for name in names)


@CAUSES.add(
    "gateway_unaddressed",
    "a mesh gateway has no public address",
    hop="network",
    symptom="connections between the datacenters time out, or reach another server that now has the old address",
    evidence="the gateway's public Service does not exist, or its status contains no address",
    fix="create a missing Service with meshkit federate, or read the load balancer's events: "
    "{kubectl} describe service meshkit-mesh-gateway",
    severity="warning",
)
def _detect_no_address(evidence: Evidence) -> Problems:
    if not evidence.route.crosses:
        return
    for side in (evidence.source, evidence.destination):
        if side.gateway_lacks_address:
            text = f"the public Service of the mesh gateway in {side.datacenter} is missing or has no address"
            is_cause = side is evidence.destination and not evidence.succeeded
            yield Problem(text, side.datacenter, "network", severity="suspected" if is_cause else "warning")


@CAUSES.add(
    "gateway_wrong_inside_address",
    "sidecars connect to their own mesh gateway at a wrong address",
    hop="source gateway",
    symptom="connections from sidecars to their gateway time out",
    evidence="the gateway's LAN address in the catalog belongs neither to its Service nor to its pods",
    fix="restart the gateway so that it registers again: {kubectl} rollout restart deployment consul-mesh-gateway",
)
def _detect_wrong_local_address(evidence: Evidence) -> Problems:
    side = evidence.source
    known = side.consul.lan_gateways if side.consul and evidence.route.crosses else ()
    pods = {pod.address for pod in side.gateway_pods}
    real = side.gateway_service
    wrong = [host for host, _ in known if real and host != real[0] and host not in pods]
    by_service, _ = get_local_connections(evidence, side)
    if wrong and len(wrong) == len(known) and not (by_service and by_service.ok):
        text = (
            f"sidecars in {side.datacenter} connect to their gateway at {wrong[0]}, which is not the gateway's address"
        )
        yield Problem(text, side.datacenter, "source gateway")


@CAUSES.add(
    "gateway_deselected",
    "the selector of a mesh gateway's Service matches none of its pods",
    symptom="connections to the Service are refused, but connections to the pods succeed",
    evidence="the Service's selector differs from the labels of the gateway's pods",
    fix="restore the selector of Service {service}: meshkit federate",
)
def _detect_wrong_selector(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        if side.mismatched_services:
            name = side.mismatched_services[0]
            text = f"the selector of Service {name} in {side.datacenter} matches no mesh gateway pod"
            yield Problem(text, side.datacenter, hop, {"service": name})


@CAUSES.add(
    "service_address_dead",
    "connections to the Service of a mesh gateway fail",
    hop="source gateway",
    symptom="connections to the Service time out or are refused, but connections to the pod succeed",
    evidence="connections from the probe's pod to the gateway's pod succeed, but connections to the Service fail",
    fix="check that kube-proxy or its replacement runs on all nodes: {kubectl_all} -n kube-system get pods -o wide",
    explained_by=is_sent_to_lost_node,
)
def _detect_dead_service(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        by_service, by_pod = get_local_connections(evidence, side)
        is_dead = by_service and by_pod and by_pod.ok and by_service.reason in NOT_CONNECTED
        if by_service and is_dead and not side.mismatched_services:
            text = (
                f"connections in {side.datacenter} to the mesh gateway's pod succeed, but connections to "
                f"the gateway's Service fail: {by_service.reason}"
            )
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "gateway_no_route",
    "the source's mesh gateway has no route to the destination's datacenter",
    hop="source gateway",
    symptom="the gateway drops connections to the destination's datacenter",
    evidence="the gateway's Envoy has no cluster for the destination's datacenter",
    fix="check that the gateway receives federation states from Consul: "
    "{kubectl} logs -l component=mesh-gateway --all-containers --tail 50",
)
def _detect_no_route(evidence: Evidence) -> Problems:
    proxy = evidence.source.gateway
    here = evidence.source.datacenter
    there = evidence.destination.datacenter
    if not (proxy and proxy.configured and evidence.route.crosses):
        return
    if request_progress.find_datacenter_cluster(proxy, there) is None:
        yield Problem(f"the mesh gateway of {here} has no Envoy cluster for {there}", here)


@CAUSES.add(
    "gateway_unknown_service",
    "the destination's mesh gateway has no healthy endpoint for a service that Consul reports as healthy",
    symptom="the gateway drops connections to the service",
    evidence="the gateway's Envoy has no healthy endpoint for the service, but the catalog contains a healthy sidecar",
    fix="check that the gateway is connected to Consul and its token may read the service: "
    "{kubectl} logs -l component=mesh-gateway --all-containers --tail 50",
)
def _detect_unknown_service(evidence: Evidence) -> Problems:
    proxy = evidence.destination.gateway
    there = evidence.route.destination
    view = evidence.destination.consul
    if proxy is None or view is None or not evidence.route.crosses or not proxy.configured:
        return
    has_healthy_sidecar = any(not entry.critical for entry in view.sidecars or ())
    cluster = request_progress.find_service_cluster(proxy, there)
    is_ejected = cluster is not None and any("outlier" in reason for _, _, reason in cluster.endpoints)
    if has_healthy_sidecar and not is_ejected and (cluster is None or not cluster.healthy):
        missing = "healthy endpoint" if cluster else "cluster"
        yield Problem(
            f"the mesh gateway of {there.datacenter} has no {missing} for {there.service}, which has a healthy sidecar"
        )


@CAUSES.add(
    "sni_unknown",
    "a mesh gateway has no filter chain for the requested SNI",
    symptom="the gateway closes the connection without a response",
    evidence="no_filter_chain_match increased during the tagged request",
    fix="check that both datacenters belong to the same federation and trust domain: meshkit check",
    severity="suspected",
)
def _detect_unknown_sni(evidence: Evidence) -> Problems:
    for proxy, side, hop in list_path_envoys(evidence):
        if "gateway" in hop and any("no_filter_chain_match" in name for name in proxy.counters):
            text = f"{proxy.id} in {side.datacenter} dropped a connection because no filter chain matches its SNI"
            yield Problem(text, side.datacenter, hop)


@CAUSES.add(
    "gateway_pod_unreachable",
    "a mesh gateway pod does not accept connections from its own cluster",
    symptom="some connections fail and others succeed",
    evidence="TLS handshakes from the cluster's probe succeed with some of the gateway's pods and fail with others",
    fix="delete the pod with address {address}, so that a new pod starts. Find the pod with: "
    "{kubectl} get pods -l component=mesh-gateway -o wide",
    severity="suspected",
    explained_by=is_sent_to_lost_node,
)
def _detect_unresponsive_pod(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        prefix = measurement_keys.SOURCE_POD if side is evidence.source else measurement_keys.DESTINATION_POD
        for address, found in sidecar_evidence.find_unresponsive_pods(evidence, prefix).items():
            text = f"TLS handshakes with the gateway pod at {address} fail: {found.reason}"
            severity: Severity | None = "warning" if evidence.succeeded else None
            yield Problem(text, side.datacenter, hop, names={"address": address}, severity=severity)


@CAUSES.add(
    "gateway_degraded",
    "some of a mesh gateway's pods are not ready",
    symptom="capacity is reduced, and connections through the failed pods are lost",
    evidence="the gateway's Deployment has fewer ready than desired replicas",
    fix="find out why pods are missing or not ready: {kubectl} describe deployments,pods -l component=mesh-gateway",
    severity="warning",
    explained_by=_has_lost_gateway,
)
def _detect_degraded(evidence: Evidence) -> Problems:
    for side, hop in list_gateways(evidence):
        if side.gateway_ready and side.gateway_desired and side.gateway_ready < side.gateway_desired:
            text = f"mesh gateway of {side.datacenter}: {side.gateway_ready} of {side.gateway_desired} pods are ready"
            yield Problem(text, side.datacenter, hop)
