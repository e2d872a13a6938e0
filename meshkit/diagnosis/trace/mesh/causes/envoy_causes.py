"""Detect Envoys that are missing, down, hanging, overloaded, or without the right configuration.

The Consul catalog says where a sidecar should be. Its pod, its sockets and its admin interface show whether it is
there, and test connections show whether it responds. The admin interface also reports what the Envoy has received
from Consul through xDS. A disconnected Envoy keeps its last configuration, so that is only a warning.
"""

from __future__ import annotations

from meshkit.base.errors import DeadlineError
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.sidecar_evidence import (
    DESTINATION_POD,
    SOURCE_POD,
    ConsulView,
    Evidence,
    find_failed,
    list_path_envoys,
    list_sidecars,
)
from meshkit.mesh.consul.consul_names import service_sni
from meshkit.mesh.consul.envoy_admin import CONTAINERS, OUT_OF_MEMORY, Proxy

SERF_CHECK = "Serf Health Status"
"""The health check that Consul adds to nodes with a client agent."""

PROBES: dict[Hop, tuple[str, str]] = {
    "source gateway": (measurement_keys.SOURCE_GATEWAY, measurement_keys.END_TO_END),
    "destination gateway": (measurement_keys.DESTINATION_GATEWAY, measurement_keys.AT_OWN_GATEWAY),
    "destination sidecar": (measurement_keys.SIDECAR, measurement_keys.AT_SIDECAR),
}
"""For each hop, the measurement keys of a connection to its Envoy and of a TLS handshake with the Envoy."""

REQUEST_OVERFLOWS = ("upstream_rq_pending_overflow", "upstream_rq_active_overflow")
OVERFLOWS = ("upstream_cx_overflow", "downstream_cx_overflow", "limited_connections", OUT_OF_MEMORY, *REQUEST_OVERFLOWS)
RAISE_REQUEST_LIMITS = (
    "raise Limits.MaxConcurrentRequests and Limits.MaxPendingRequests of the upstream in service-defaults of {source} "
    "or in the upstream's registration"
)

SIDECARS = Causes[Evidence]("destination sidecar")


@SIDECARS.add(
    "sidecar_missing",
    "the destination has no sidecar",
    symptom="requests fail, because other Envoys have no endpoint for the service",
    evidence="the catalog contains the destination, but no connect-proxy for it",
    fix="add the annotation consul.hashicorp.com/connect-inject: 'true' to the destination's pod template. "
    "Find the pod with: {kubectl_all} get pods -A | grep {destination}",
)
def _detect_missing(evidence: Evidence) -> Problems:
    view = evidence.destination.consul
    if view and view.instances and view.sidecars == ():
        yield Problem(f"the Consul catalog contains {evidence.route.destination}, but no sidecar for it")


@SIDECARS.add(
    "sidecar_address_stale",
    "a sidecar is registered with the address of a pod that no longer exists",
    symptom="connections to the sidecar time out",
    evidence="no pod in the cluster has the address from the Consul catalog",
    fix="deregister service {id} of node {node} from the Consul catalog, "
    "then restart the service's pods so that they register again",
)
def _detect_stale_address(evidence: Evidence) -> Problems:
    for side, hop in list_sidecars(evidence):
        entry = sidecar_evidence.find_sidecar(side)
        pod_source = SOURCE_POD if hop == "source sidecar" else DESTINATION_POD
        found = evidence.measurements.get(measurement_keys.SIDECAR) if side is evidence.destination else None
        if (found and found.ok) or (entry and _has_live_agent(entry)):
            continue  # the sidecar runs on a machine outside Kubernetes
        if entry and side.reachable and side.pod is None and not evidence.find_error(pod_source):
            text = f"{entry.id} is registered at {entry.address}, but no pod in {side.datacenter} has this address"
            yield Problem(text, side.datacenter, hop, {"id": entry.id, "node": entry.node})


def _has_live_agent(entry: Instance) -> bool:
    return any(check.name == SERF_CHECK and check.status == "passing" for check in entry.checks)


@SIDECARS.add(
    "sidecar_down",
    "a sidecar is not running",
    symptom="connections to the sidecar's port are refused",
    evidence="the sidecar's container has failed, or no process listens on the sidecar's port",
    fix="find out why the sidecar's container does not start: {describe_pod}",
)
def _detect_down(evidence: Evidence) -> Problems:
    for side, hop in list_sidecars(evidence):
        pod = side.pod
        entry = sidecar_evidence.find_sidecar(side)
        if pod is None or entry is None or side.sidecar is not None:
            continue
        is_closed = pod.listening is not None and not any(port == entry.port for _, port in pod.listening)
        has_failed = any(name in CONTAINERS for name in pod.unready_containers)
        if is_closed or (has_failed and not pod.ready):
            why = "; ".join(pod.not_ready_reasons) or f"no process listens on port {entry.port}"
            yield Problem(f"no Envoy is running in pod {pod.name}: {why}", side.datacenter, hop)


@SIDECARS.add(
    "envoy_hangs",
    "an Envoy accepts connections but does not respond",
    symptom="connections are established, then requests time out",
    evidence="requests to the admin interface fail, and so do TLS handshakes or the tagged request",
    fix="delete the pod to restart the Envoy. Show the Envoy's CPU and memory limits with: {describe_pod}",
)
def _detect_hanging(evidence: Evidence) -> Problems:
    """Report Envoys that accept connections, but respond neither to admin requests nor to TLS handshakes."""
    source = evidence.source
    destination = evidence.destination
    found = evidence.measurements
    readable = {hop for _, _, hop in list_path_envoys(evidence)}
    for hop, (connection, handshake) in PROBES.items():
        error = evidence.find_error(hop)
        connected = found.get(connection)
        shaken = found.get(handshake)
        if hop in readable or error is None or not (connected and connected.ok and shaken):
            continue
        datacenter = (source if hop == "source gateway" else destination).datacenter
        if shaken.reason == "timeout_tls":
            text = f"the Envoy of the {hop} accepts connections, but its admin interface and TLS handshakes time out"
            yield Problem(text, datacenter, hop)
        elif "gateway" in hop and shaken.reason == "refused" and isinstance(error, DeadlineError):
            text = f"the admin interface of the {hop} timed out, and then the gateway's Service refused connections"
            yield Problem(text, datacenter, hop)
    # The other Envoy shows that port forwards to this cluster work.
    other = source.gateway if evidence.route.crosses else destination.sidecar
    has_timed_out = evidence.request is not None and evidence.request.ended == "timeout"
    if other and not source.sidecar and evidence.find_error("source sidecar") and has_timed_out:
        text = "the source's Envoy responds neither to the request nor on its admin interface"
        yield Problem(text, source.datacenter, "source sidecar", severity="suspected")  # admin may only be slow


@SIDECARS.add(
    "sidecar_wrong_port",
    "a sidecar is registered with the wrong port",
    symptom="connections to the sidecar are refused",
    evidence="the port in the Consul catalog differs from the port of the Envoy's public listener",
    fix="register the sidecar with port {port}",
)
def _detect_wrong_port(evidence: Evidence) -> Problems:
    for side, hop in list_sidecars(evidence):
        entry = sidecar_evidence.find_sidecar(side)
        proxy = side.sidecar
        public = [at for name, at in proxy.listeners.items() if name.startswith("public_listener")] if proxy else []
        if entry and public and all(port != entry.port for _, port in public):
            text = f"{entry.id} is registered with port {entry.port}, but its Envoy listens on {public[0][1]}"
            yield Problem(text, side.datacenter, hop, {"port": str(public[0][1])})


@SIDECARS.add(
    "connection_limit",
    "an Envoy has reached its limit of connections or requests",
    hop="source sidecar",
    symptom="new requests fail immediately (response flag UO), but existing connections work",
    evidence="a counter of rejected connections, such as upstream_cx_overflow, increased during the tagged request",
    fix="raise Limits.MaxConnections of the upstream in service-defaults of {source} or in the upstream's registration",
)
def _detect_overflow(evidence: Evidence) -> Problems:
    for proxy, side, hop in list_path_envoys(evidence):
        increased = sorted(name for name in proxy.counters if any(overflow in name for overflow in OVERFLOWS))
        relevant = [name for name in increased if _is_counter_on_path(name, proxy, evidence)]
        if relevant:
            name = min(relevant, key=proxy.is_busy)
            limit = next((c.max_connections for c in proxy.clusters.values() if f".{c.name}." in name), 0)
            reached = f"connection limit of {limit}" if limit else "connection limit"
            fix = ""
            if name.endswith(REQUEST_OVERFLOWS):
                reached = "limit of concurrent or pending requests"
                fix = RAISE_REQUEST_LIMITS
            elif name.endswith(OUT_OF_MEMORY):
                reached = "memory limit for new connections"
            text = f"{proxy.id} has reached its {reached}: counter {name} increased"
            severity: Severity | None = "suspected" if proxy.is_busy(name) else None  # may be caused by other requests
            if "inbound" in name or f".{request_progress.LOCAL_APP}." in name:
                fix = "raise MaxInboundConnections in service-defaults of {destination}"
            elif "gateway" in hop:
                fix = "run more mesh gateways, so that each has fewer connections. Use meshkit federate with --gateways"
            yield Problem(text, side.datacenter, hop, severity=severity, fix=fix)


def _is_counter_on_path(name: str, proxy: Proxy, evidence: Evidence) -> bool:
    """Return whether a counter belongs to a cluster or listener that requests on the path use."""
    if name.startswith("cluster."):
        chain = evidence.source.chain
        targets = {(target.service, target.datacenter) for target in chain.targets} if chain else set()
        is_target = any(service_sni(service, datacenter) in name for service, datacenter in targets)
        clusters = request_progress.find_clusters_on_path(proxy, evidence)
        return is_target or any(f".{cluster.name}." in name for cluster in clusters)
    if proxy is evidence.source.sidecar:
        return bool(evidence.request and f"_{evidence.request.port}." in name)
    return True


@SIDECARS.add(
    "gateway_mode_none",
    "the source's Envoy bypasses the mesh gateways",
    hop="source sidecar",
    symptom="connections to the destination time out, because pods in other clouds are not reachable directly",
    evidence="the mesh gateway mode is neither local nor remote in the upstream, service-defaults or proxy-defaults",
    fix="set the mesh gateway mode in proxy-defaults to local: meshkit federate",
)
def _detect_no_gateway_mode(evidence: Evidence) -> Problems:
    upstream = sidecar_evidence.find_upstream(evidence.source, evidence.route)
    view = evidence.source.consul
    if upstream is None or view is None or not evidence.route.crosses:
        return
    mode = sidecar_evidence.find_gateway_mode(evidence)
    if mode in ("local", "remote") or _connects_to_gateway(evidence, view):
        return
    if upstream.mode:
        place = "the upstream's registration"
        fix = "set MeshGateway.Mode to local in the upstream's registration"
    elif view.service_gateway_mode:
        place = f"service-defaults of {evidence.route.source.service}"
        fix = (
            "set MeshGateway.Mode to local in service-defaults of {source}. Show the current entry with: {consul} "
            "config read -kind service-defaults -name {source}"
        )
    else:
        place = "proxy-defaults"
        fix = ""
    text = f"the mesh gateway mode is {mode or 'not set'} in {place}, so the source's Envoy connects directly to pods"
    yield Problem(text, evidence.source.datacenter, fix=fix)


def _connects_to_gateway(evidence: Evidence, view: ConsulView) -> bool:
    """Return whether the source's Envoy uses a gateway. The mode may come from a config entry that was not read."""
    cluster = request_progress.find_service_cluster(evidence.source.sidecar, evidence.route.destination)
    known = {*view.lan_gateways, *view.gateways.get(evidence.destination.datacenter, ())}
    return bool(cluster and known & {(address, port) for address, port, _ in cluster.endpoints})


@SIDECARS.add(
    "endpoint_ejected",
    "an Envoy has ejected its last endpoint after repeated failures",
    hop="source sidecar",
    symptom="requests fail immediately, even if the endpoint has recovered",
    evidence="in the Envoy's /clusters, all endpoints of one cluster on the path are unhealthy, "
    "and one of them has the flag failed_outlier_check",
    fix="fix the cause of the failures, then wait until Envoy uses the endpoint again. "
    "The ejection time is set in PassiveHealthCheck of service-defaults",
    severity="suspected",
)
def _detect_ejected(evidence: Evidence) -> Problems:
    """Report ejected endpoints only if the cluster has no other healthy endpoint and no failover target answered."""
    if request_progress.has_failed_over(evidence):
        return
    for proxy, side, hop in list_path_envoys(evidence):
        for cluster in request_progress.find_clusters_on_path(proxy, evidence):
            if cluster.healthy:
                continue
            for address, port, reason in cluster.endpoints:
                if "outlier" in reason:
                    text = f"{proxy.id} has ejected endpoint {address}:{port} of {cluster.name.partition('.')[0]}"
                    yield Problem(text, side.datacenter, hop)


@SIDECARS.add(
    "instance_unreachable",
    "an instance of the destination does not accept connections from its own cluster",
    symptom="some requests fail and others succeed",
    evidence="connections from the cluster's probe to the sidecar of one instance fail",
    fix="restart the pod with address {address}, or deregister the instance from Consul if the pod is gone. "
    "Find the pod with: {kubectl_all} get pods -A -o wide | grep {address}",
    severity="suspected",
)
def _detect_failed_instance(evidence: Evidence) -> Problems:
    """Report instances of the destination that don't respond. These instances receive some of the requests."""
    for address, found in find_failed(evidence, measurement_keys.OTHER_INSTANCE).items():
        text = f"connections to the instance at {address} fail: {found.reason}"
        names = {"address": address.rpartition(":")[0]}
        yield Problem(text, names=names, severity="warning" if evidence.succeeded else None)


@SIDECARS.add(
    "no_endpoint",
    "the source's Envoy has no healthy endpoint for the destination",
    hop="source sidecar",
    symptom="requests fail immediately (response flag UH or NC)",
    evidence="the Envoy's /clusters lists no healthy endpoint for the destination",
    fix="check that the mesh gateways are ready and both datacenters have their addresses: meshkit check",
    severity="suspected",
)
def _detect_no_endpoint(evidence: Evidence) -> Problems:
    proxy = evidence.source.sidecar
    there = evidence.route.destination
    cluster = request_progress.find_service_cluster(proxy, there)
    if (
        proxy
        and proxy.configured
        and not (cluster and cluster.healthy)
        and not request_progress.has_failed_over(evidence)
    ):
        missing = "healthy endpoint" if cluster else "cluster"
        fix = "" if evidence.route.crosses else "check in the Envoy's log whether it is connected to Consul: {pod_logs}"
        yield Problem(f"{proxy.id} has no {missing} for {there}", evidence.source.datacenter, fix=fix)


@SIDECARS.add(
    "sidecar_unreachable",
    "the destination's sidecar does not accept connections from its own cluster",
    symptom="requests to the destination fail",
    evidence="connections from the cluster's probe to the sidecar's registered port fail",
    fix="check whether the sidecar's container is running: {describe_pod}",
    severity="suspected",
)
def _detect_unreachable(evidence: Evidence) -> Problems:
    found = evidence.measurements.get(measurement_keys.SIDECAR)
    if found and not found.ok and evidence.destination.sidecar is None:
        why = "; ".join(found.answers) or found.reason
        yield Problem(f"connections to the sidecar's port fail ({why}), and its admin interface is unavailable")


MAX_ERROR_LENGTH = 240

XDS = Causes[Evidence]("source sidecar")


@XDS.add(
    "xds_never_configured",
    "an Envoy has never received a configuration",
    hop="source gateway",
    symptom="the Envoy accepts no connections, and its pod does not become ready",
    evidence="the Envoy's admin interface lists no dynamic listeners",
    fix="check in the Envoy's log whether Consul rejects the token or has no registration of the proxy: {pod_logs}",
)
def _detect_no_configuration(evidence: Evidence) -> Problems:
    for proxy, side, hop in list_path_envoys(evidence):
        if not proxy.configured and not proxy.rejected:
            stream = "not connected" if proxy.connected is False else "connected"
            text = f"{proxy.id} in pod {proxy.pod} has no listeners, is {stream} to Consul and has state {proxy.state}"
            yield Problem(text, side.datacenter, hop)


@XDS.add(
    "xds_rejected",
    "an Envoy rejects its new configuration",
    symptom="the Envoy keeps its last valid configuration, or has none",
    evidence="the Envoy's /config_dump contains an error_state",
    fix="correct what the Envoy reports, such as an escape hatch or Envoy extension in proxy-defaults or "
    "service-defaults, or an upstream's port that is already in use",
)
def _detect_rejected(evidence: Evidence) -> Problems:
    """Report one error per Envoy.

    Errors about other paths are notes, because Envoy keeps reporting an error after its cause is fixed.
    """
    for proxy, side, hop in list_path_envoys(evidence):
        if proxy.rejected:
            error = next((each for each in proxy.rejected if _is_on_path(evidence, hop, each)), proxy.rejected[0])
            text = f"{proxy.id} in pod {proxy.pod} rejects {shorten(error, MAX_ERROR_LENGTH)}"
            severity: Severity | None = None if _is_on_path(evidence, hop, error) else "note"
            yield Problem(text, side.datacenter, hop, severity=severity)


def _is_on_path(evidence: Evidence, hop: Hop, error: str) -> bool:
    """Return whether the path uses the rejected resource, whose name is at the start of the error.

    A gateway has only one listener, so the path always uses it.
    """
    there = evidence.route.destination
    if hop == "source sidecar":
        is_listener = error.startswith((f"{there.service}?", f"{there.service}:"))
        return is_listener or service_sni(there.service, there.datacenter) in error
    return hop != "destination sidecar" or error.startswith(("public_listener", "local_app"))


@XDS.add(
    "xds_disconnected",
    "an Envoy is not connected to a Consul server",
    symptom="the Envoy does not receive new instances, intentions and certificates",
    evidence="the gauge control_plane.connected_state is 0",
    fix="check in the Envoy's log whether Consul rejects the token or can't be reached: {pod_logs}",
    severity="warning",
)
def _detect_disconnected(evidence: Evidence) -> Problems:
    for proxy, side, hop in list_path_envoys(evidence):
        if proxy.connected is False and proxy.configured and not side.unknown_tokens and side.consul:
            text = f"{proxy.id} in pod {proxy.pod} is not connected to Consul and uses its last configuration"
            yield Problem(text, side.datacenter, hop)


@XDS.add(
    "xds_warming",
    "an Envoy is still initializing a part of its configuration",
    symptom="the Envoy does not use the new part of its configuration yet",
    evidence="the Envoy's /config_dump contains warming clusters or listeners",
    fix="wait a minute, then run the trace again: meshkit trace {source_dc}/{source} {destination_dc}/{destination}",
    severity="warning",
)
def _detect_warming(evidence: Evidence) -> Problems:
    for proxy, side, hop in list_path_envoys(evidence):
        if proxy.warming:
            text = f"{proxy.id} in pod {proxy.pod} is still initializing {', '.join(proxy.warming[:3])}"
            yield Problem(text, side.datacenter, hop)
