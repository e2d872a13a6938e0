"""Detect problems of the service behind the destination's sidecar, and what degrades a path that works.

Consul's health checks and the pod's sockets show whether the service can get requests. The sidecar's counters show
whether it got the tagged request, and whether an error or a delay is its own.

If a successful request is slow for another reason than the network and the service, the handshakes at each hop find
the Envoy that adds the time. Recent restarts explain failures that are over.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import timedelta

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, SLOW_STEP_S
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.common.application_hop import Destination
from meshkit.diagnosis.trace.common.pod_history import MEMORY_KILL, PathRestart, list_restarts
from meshkit.diagnosis.trace.common.shared_evidence import SERVER_ERROR, list_manifests
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes.gateway_causes import list_gateways
from meshkit.diagnosis.trace.mesh.path_settings import format_seconds
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, list_sidecars
from meshkit.mesh.consul.envoy_admin import ADMIN_PORT, CONTAINERS

READY_PORT = 20200
"""The port of Envoy's readiness probe."""

LOOPBACK = frozenset({"127.0.0.1", "::1"})
ROUTE_TIMEOUT = "upstream request timeout"
ENVOY_ERRORS = frozenset({"upstream connect error", "no healthy upstream", ROUTE_TIMEOUT})
READ_LOG = "follow the server's error, and read its log: {pod_logs}"
MAX_OUTPUT_LENGTH = 160
RECEIVED = ("cluster.local_app.", "upstream_cx_rx_bytes_total")

SIDECAR_CLOSES = "the sidecar closes the connection or returns 503, because it can't reach the service"
SOCKETS = "the pod's listening sockets don't include the sidecar's target"

SERVICE = Causes[Evidence]("service")


def _find_target(evidence: Evidence) -> tuple[str, int] | None:
    """Return the address to which the sidecar forwards requests. Read it from Envoy or else from the catalog."""
    proxy = evidence.destination.sidecar
    entry = sidecar_evidence.find_sidecar(evidence.destination)
    cluster = proxy.clusters.get(request_progress.LOCAL_APP) if proxy else None
    if cluster and cluster.endpoints:
        return cluster.endpoints[0][:2] if cluster.endpoints[0][1] else None  # Unix sockets have no port
    return entry.local if entry and entry.local[1] else None


def _get_destination(evidence: Evidence) -> Destination:
    """Return the sidecar's target, with the sockets on which the pod's programs other than Envoy listen."""
    pod = evidence.destination.pod
    proxy = evidence.destination.sidecar
    entry = sidecar_evidence.find_sidecar(evidence.destination)
    target = _find_target(evidence)
    if target is None or pod is None or pod.listening is None:
        return Destination()
    own = {port for _, port in proxy.listeners.values()} if proxy else set()
    own |= {ADMIN_PORT, READY_PORT} | ({entry.port} if entry else set())
    listeners = [(address, port) for address, port in pod.listening if port not in own]
    return Destination(address=target[0], port=target[1], listeners=listeners)


def _get_failed_containers(evidence: Evidence) -> tuple[str, ...]:
    """Return why the destination's pod is not ready, for example because a container has failed."""
    return evidence.destination.pod.not_ready_reasons if evidence.destination.pod else ()


def _has_reached_service(evidence: Evidence) -> bool:
    """Return whether the sidecar forwarded the request.

    After a failed handshake, the counters don't show this, because the sidecar connects to the service anyway.
    """
    proxy = evidence.destination.sidecar
    local = proxy.clusters.get(request_progress.LOCAL_APP) if proxy else None
    return not request_progress.find_tls_faults(evidence) and request_progress.has_connected(proxy, local)


def _get_protocol(evidence: Evidence) -> str:
    chain = evidence.source.chain
    return chain.protocol if chain else "tcp"


def is_too_slow_for(evidence: Evidence, timeout: path_settings.Timeout) -> bool:
    """Return whether a timeout expired because the service is slow, and not because the timeout is short."""
    proxy = evidence.destination.sidecar
    has_answered = proxy is not None and proxy.growth(*RECEIVED) > 0
    return timeout.seconds >= SLOW_RESPONSE_S and _has_reached_service(evidence) and not has_answered


@SERVICE.add(
    "health_critical",
    "all instances of the destination fail a Consul health check",
    symptom="Consul removes the service from the configuration of all Envoys, so the Envoys have no endpoint",
    evidence="each of the destination's instances has a critical health check in the Consul catalog",
    fix="fix the problem that the health check reports. Show the pod with: {describe_pod}",
)
def _detect_critical(evidence: Evidence) -> Problems:
    view = evidence.destination.consul
    groups = [group for group in (view.instances, view.sidecars) if group] if view else []
    if not any(all(entry.critical for entry in group) for group in groups):
        return
    check = next(entry.critical[0] for group in groups for entry in group if entry.critical)
    output = f": {shorten(check.output, MAX_OUTPUT_LENGTH)}" if check.output else ""
    yield Problem(f"all instances of {evidence.route.destination.service} fail the check {check.name}{output}")


@SERVICE.add(
    "wrong_port",
    "the sidecar forwards requests to a port on which the service does not listen",
    symptom=SIDECAR_CLOSES,
    evidence=SOCKETS,
    fix="set the service's port with this annotation on its pod template: consul.hashicorp.com/connect-service-port: "
    "'{port}'",
)
def _detect_wrong_port(evidence: Evidence) -> Problems:
    pod = _get_destination(evidence)
    if pod.has_closed_port and pod.ports and not _get_failed_containers(evidence):
        text = f"the sidecar forwards to port {pod.port}, but the pod listens on {', '.join(map(str, pod.ports))}"
        yield Problem(text, names={"port": str(pod.ports[0])})


@SERVICE.add(
    "service_loopback_only",
    "the service listens on loopback, but its sidecar forwards to another address",
    symptom=SIDECAR_CLOSES,
    evidence=SOCKETS,
    fix="set the sidecar's LocalServiceAddress to 127.0.0.1, or let the service listen on all addresses",
)
def _detect_loopback_only(evidence: Evidence) -> Problems:
    pod = _get_destination(evidence)
    if pod.listens_at_other_address and pod.address not in LOOPBACK and LOOPBACK.intersection(pod.bound_addresses):
        yield Problem(f"the service listens only on loopback, but the sidecar forwards to {pod.address}:{pod.port}")


@SERVICE.add(
    "service_not_on_loopback",
    "the service does not listen on loopback, to which its sidecar forwards requests",
    symptom=SIDECAR_CLOSES,
    evidence=SOCKETS,
    fix="let the service listen on 127.0.0.1 or on all addresses, or set LocalServiceAddress to the pod's address",
)
def _detect_not_on_loopback(evidence: Evidence) -> Problems:
    pod = _get_destination(evidence)
    if pod.listens_at_other_address and pod.address in LOOPBACK and LOOPBACK.isdisjoint(pod.bound_addresses):
        target = f"{pod.address}:{pod.port}"
        yield Problem(f"the sidecar forwards to {target}, but the service listens only on {pod.bound_addresses[0]}")


@SERVICE.add(
    "service_not_listening",
    "the service is not listening",
    symptom=SIDECAR_CLOSES,
    evidence="only Envoy listens in the pod, or the pod is not ready and does not listen on the service's port",
    fix="check whether the service has started: {pod_logs}",
)
def _detect_not_listening(evidence: Evidence) -> Problems:
    pod = _get_destination(evidence)
    if not pod.has_closed_port:
        return
    if failed := _get_failed_containers(evidence):
        yield Problem(f"no program listens on port {pod.port}, and the pod is not ready: {'; '.join(failed)}")
    elif not pod.ports:
        yield Problem(f"the sidecar forwards to port {pod.port}, but no program in the pod is listening")


@SERVICE.add(
    "protocol_mismatch",
    "the service's protocol is configured incorrectly in Consul",
    symptom="connections are reset or end with status 502 or 503 (response flag UPE)",
    evidence="Consul or the destination's sidecar reports protocol errors, "
    "or the two ends of the path use different protocols",
    fix="correct Protocol in the destination's service-defaults. Show the current entry with: "
    "{consul} config read -kind service-defaults -name {destination}",
)
def _detect_wrong_protocol(evidence: Evidence) -> Problems:
    proxy = evidence.destination.sidecar
    there = evidence.route.destination
    chain = evidence.source.chain
    if chain and "protocol" in chain.error:
        yield Problem(f"Consul reports: {chain.error}", evidence.source.datacenter, "lookup")
        return
    protocol = _get_protocol(evidence)
    if proxy and proxy.growth("cluster.local_app.", "protocol_error"):
        yield Problem(f"{there.service} is registered with protocol {protocol}, but responds with another protocol")
        return
    if proxy and chain and not chain.error and proxy.http != (protocol != "tcp"):
        expected = "HTTP" if proxy.http else "TCP"
        text = f"the source's datacenter uses {protocol} for {there.service}, whose sidecar expects {expected}"
        yield Problem(text, hop="destination sidecar")


@SERVICE.add(
    "service_closes",
    "the service closes connections without a response",
    symptom="clients get an empty reply (response flag UC)",
    evidence="the sidecar connected to the service, but received no data",
    fix="search the service's log at the time of the request: {pod_logs}",
)
def _detect_closed(evidence: Evidence) -> Problems:
    request = evidence.request
    proxy = evidence.destination.sidecar
    expired = (*path_settings.list_request_timeouts(evidence), *path_settings.list_connect_timeouts(evidence))
    if request is None or not _has_reached_service(evidence) or expired:
        return
    is_reset = proxy and proxy.growth("cluster.local_app.", "upstream_cx_destroy_remote_with_active_rq")
    if request.ended != "closed" and not (is_reset and sidecar_evidence.find_responder(evidence)):
        return
    if not (proxy and proxy.growth(*RECEIVED)) and not request_progress.has_denied(proxy):
        hint = "; meshkit sent an HTTP request, which the service may not support"
        text = "the service accepted the connection and closed it without a response"
        yield Problem(text + (hint if _get_protocol(evidence) == "tcp" else ""))


@SERVICE.add(
    "service_errors",
    "the service returns an error",
    symptom="requests get a response with status 5xx from the service itself, not from Envoy",
    evidence="the response to the tagged request has status 5xx, or a server such as MySQL refuses the client",
    fix="trace another URL path with --path, or search the service's log at the time of the request: {pod_logs}",
)
def _detect_error(evidence: Evidence) -> Problems:
    request = evidence.request
    proxy = evidence.destination.sidecar
    if request and request.refusal:
        yield Problem(f"the service refused the connection: {request.refusal}", fix=READ_LOG)
    if request is None or request.status < SERVER_ERROR or sidecar_evidence.find_responder(evidence):
        return
    text = f"the service returned HTTP status {request.status}"
    if not any(error in request.head for error in ENVOY_ERRORS):
        if _has_reached_service(evidence):
            yield Problem(text)
    elif proxy and proxy.growth(*RECEIVED):
        has_counted = request.is_forwarded and proxy.growth("cluster.local_app.", f"upstream_rq_{request.status}")
        is_certain = has_counted and evidence.destination.has_one_sidecar
        if is_certain or not proxy.is_busy("cluster.local_app.", "upstream_cx_total"):
            yield Problem(f"{text} with the error of an Envoy, so one of the service's own requests has failed")


@SERVICE.add(
    "service_slow",
    "the service responds slowly",
    symptom="requests are slow or time out",
    evidence="the tagged request reached the service, but the response took over a second or did not arrive",
    fix="check the services that the pod calls, and compare the pod's CPU and memory usage with its limits: "
    "{describe_pod}",
)
def _detect_slow(evidence: Evidence) -> Problems:
    request = evidence.request
    proxy = evidence.destination.sidecar
    if request is None or not _has_reached_service(evidence):
        return
    has_answered = proxy is not None and proxy.growth(*RECEIVED) > 0
    expired = next(
        (each for each in path_settings.list_request_timeouts(evidence) if is_too_slow_for(evidence, each)), None
    )
    has_timed_out = request.ended == "timeout" or ROUTE_TIMEOUT in request.head
    is_short = expired is None and any(path_settings.list_request_timeouts(evidence))
    if (
        (expired or has_timed_out) and not has_answered and not is_short
    ):  # otherwise the response was lost on the network
        who = "" if request.ended == "timeout" else "; then Envoy stopped waiting"
        who = f"; then {expired.proxy.id} ended the request after its {expired}" if expired else who
        yield Problem(f"the service received the request, but did not respond within {request.took_s:.1f} s{who}")
    handshake = evidence.measurements.get(measurement_keys.END_TO_END)
    network_s = 3 * handshake.total_s if handshake and handshake.total_s else 0.0
    if (
        request.ended == "answered"
        and not sidecar_evidence.find_responder(evidence)
        and request.took_s - network_s > SLOW_RESPONSE_S
    ):
        yield Problem(f"the response took {request.took_s:.1f} s, of which the network took about {network_s:.1f} s")


@SERVICE.add(
    "service_refuses",
    "the sidecar can't connect to the service",
    symptom=SIDECAR_CLOSES,
    evidence="upstream_cx_connect_fail of the cluster local_app increased during the tagged request",
    fix="check whether the service has started and on which port it listens: {pod_logs}",
    severity="suspected",
)
def _detect_refused(evidence: Evidence) -> Problems:
    """Find failed connections to the service in Envoy's counters, in case the pod's sockets could not be read."""
    proxy = evidence.destination.sidecar
    if request_progress.has_failed_connection(proxy, proxy.clusters.get(request_progress.LOCAL_APP) if proxy else None):
        target = _find_target(evidence)
        where = f" at {target[0]}:{target[1]}" if target else ""
        yield Problem(f"the sidecar can't connect to the service{where}")


DELAYS = Causes[Evidence]("destination sidecar")


def _list_delays(evidence: Evidence) -> Iterator[tuple[Hop, float]]:
    """Yield the time that each Envoy adds. It is the difference between handshakes with and without the Envoy."""
    times = {key: each.total_s for key, each in evidence.measurements.items() if each.ok and each.total_s is not None}
    if measurement_keys.AT_SIDECAR in times:
        yield "destination sidecar", min(times[key] for key in measurement_keys.HANDSHAKES if key in times)
    gateways: dict[Hop, tuple[str, str]] = {
        "destination gateway": (measurement_keys.AT_OWN_GATEWAY, measurement_keys.AT_SIDECAR),
        "source gateway": (measurement_keys.END_TO_END, measurement_keys.AT_REMOTE_GATEWAY),
    }
    for _, hop in list_gateways(evidence):
        through, without = gateways[hop]
        if through in times and without in times:
            yield hop, times[through] - times[without]


@DELAYS.add(
    "envoy_slow",
    "a sidecar or a mesh gateway delays connections",
    symptom="requests on new connections are slow",
    evidence="the tagged request took over a second, and the Envoy adds over half a second to TLS handshakes",
    fix="give the Envoy more CPU. Show its resources with: {describe_pod}",
    severity="warning",
    rank=Rank.VAGUE,
)
def _detect_slow_envoy(evidence: Evidence) -> Problems:
    request = evidence.request
    network = evidence.measurements.get(measurement_keys.FORWARD)
    has_loss = network is not None and network.resent > 0  # a resent packet delays a handshake too
    if not request or not evidence.succeeded or request.took_s <= SLOW_RESPONSE_S or has_loss:
        return
    for hop, seconds in _list_delays(evidence):
        if seconds > SLOW_STEP_S:
            side = evidence.source if hop == "source gateway" else evidence.destination
            text = (
                f"the response took {request.took_s:.1f} s, and the {hop} adds {format_seconds(seconds)} to handshakes"
            )
            yield Problem(text, side.datacenter, hop)


@DELAYS.add(
    "consul_dns_slow",
    "DNS lookups of the destination are slow",
    hop="lookup",
    symptom="each new connection waits for its lookup",
    evidence="with --by-name, the lookup took over a second",
    fix="find the slow step between the cluster's DNS and Consul: meshkit dns status",
    severity="warning",
    rank=Rank.VAGUE,
)
def _detect_slow_lookup(evidence: Evidence) -> Problems:
    lookup = evidence.measurements.get(measurement_keys.DNS)
    if not (evidence.by_name and lookup and lookup.ok and lookup.total_s and lookup.total_s > SLOW_RESPONSE_S):
        return
    text = f"the lookup took {format_seconds(lookup.total_s)}"
    fix = ""
    if (other := evidence.measurements.get(measurement_keys.CLUSTER_DNS)) and other.total_s:
        text += f", and the lookup of a cluster name took {format_seconds(other.total_s)}"
        fix = "give the cluster's DNS more replicas" if other.total_s > SLOW_RESPONSE_S else ""
    yield Problem(text, evidence.source.datacenter, fix=fix)


HISTORY = Causes[Evidence]("service")


def list_path_restarts(evidence: Evidence) -> Iterator[PathRestart]:
    """Yield the recent restarts of the sidecars, the gateways and the destination's instances."""
    groups = [(side, hop, list_manifests([side.pod, *side.other_pods])) for side, hop in list_sidecars(evidence)]
    groups += [(side, hop, list_manifests(side.gateway_pods)) for side, hop in list_gateways(evidence)]
    for side, hop, pods in groups:
        now = evidence.taken_at + timedelta(seconds=side.skew_s or 0)
        for restart in (each for pod in pods for each in list_restarts(pod, now)):
            is_service = hop == "destination sidecar" and restart.container not in CONTAINERS
            yield PathRestart(restart, "service" if is_service else hop, side.datacenter, context=side.context)


@HISTORY.include(MEMORY_KILL)
def _observe_restarts(evidence: Evidence) -> Iterator[Iterable[PathRestart]]:
    if evidence.succeeded:
        yield list_path_restarts(evidence)
