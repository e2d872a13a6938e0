"""Detect requests that an Envoy answers, rejects or ends by itself, and name the reason.

The reason shows in the response's body or in a counter that increased during the tagged request. For the response
flags, see https://www.envoyproxy.io/docs/envoy/v1.36.4/configuration/observability/access_log/usage.

A timeout also expires if a later hop is broken or the service hangs. Then that problem is the cause. So a timeout
counts as too short only on a path that works.
"""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.redaction import shorten
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes import sidecar_service_causes
from meshkit.diagnosis.trace.mesh.path_settings import CONNECT_TIMEOUT, Timeout, format_seconds
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, Measurement
from meshkit.mesh.consul.envoy_admin import Proxy

MAX_BODY_LENGTH = 160
USUAL_FILTERS = ("router", "rbac", "grpc_stats", "grpc_http1_bridge", "header_to_metadata")
"""The ends of the names of HTTP filters that Consul adds without an extension."""


@dataclass(frozen=True)
class Reason:
    """Why an Envoy responds by itself. It shows in a counter with one of these ends, or in the response's body."""

    code: str
    text: str
    counters: tuple[str, ...]
    bodies: tuple[str, ...] = ()


REASONS = (
    Reason(
        code="fault_injected",
        text="its fault filter aborts requests",
        counters=("fault.aborts_injected",),
        bodies=("fault filter abort",),
    ),
    Reason(
        code="rate_limited",
        text="a rate limit is reached",
        counters=(".rate_limited", ".over_limit"),
        bodies=("local_rate_limited",),
    ),
    Reason(
        code="authorization_denied", text="it requires a valid JWT", counters=("jwt_authn.denied",), bodies=("Jwt ",)
    ),
    Reason("authorization_denied", "its authorization service does not respond", ("ext_authz.error",)),
    Reason("authorization_denied", "its authorization service denies the request", ("ext_authz.denied",)),
    Reason("route_missing", "no route matches the request", (".no_route",)),
    Reason("route_missing", "the route leads to a cluster that does not exist", (".no_cluster",)),
    Reason(
        code="rbac_denied",
        text="its RBAC filter denies the request",
        counters=("rbac.denied",),
        bodies=("RBAC: access denied",),
    ),
    Reason(
        code="upstream_failed",
        text="it has no healthy endpoint",
        counters=(".upstream_cx_none_healthy",),
        bodies=("no healthy upstream",),
    ),
    Reason(
        code="upstream_failed",
        text="a circuit breaker is open",
        counters=("_overflow",),
        bodies=("reset reason: overflow",),
    ),
    Reason(
        code="upstream_failed",
        text="the response is not valid HTTP",
        counters=(".upstream_cx_protocol_error",),
        bodies=("protocol error",),
    ),
    Reason(
        code="upstream_failed",
        text="it can't connect to the next hop",
        counters=(".upstream_cx_connect_fail",),
        bodies=("connection fail",),
    ),
    Reason(
        code="upstream_failed",
        text="the next hop closed or reset the connection",
        counters=(".upstream_rq_rx_reset", ".upstream_cx_destroy_remote_with_active_rq"),
        bodies=("upstream connect error",),
    ),
)
UNKNOWN = Reason("envoy_reply", "", ())

FILTER_CODES = frozenset({"rate_limited", "authorization_denied"})
"""Reasons for which a network filter closes connections without a response."""

EXTENSIONS = (
    "EnvoyExtensions and escape hatches in service-defaults, proxy-defaults and the sidecar's registration. List the "
    "service-defaults with: {consul} config list -kind service-defaults"
)
OWN_RESPONSE = "a sidecar responded by itself"

REPLIES = Causes[Evidence]("source sidecar")


def _find_replies(evidence: Evidence, code: str) -> Problems:
    request = evidence.request
    answering = sidecar_evidence.find_responder(evidence)
    if request is None:
        return
    for proxy, side, hop in sidecar_evidence.list_path_envoys(evidence):
        if hop == answering:
            reason = _find_reason(evidence, proxy, hop)
            body = f" ({shorten(request.body, MAX_BODY_LENGTH)})" if request.body else ""
            text = f"{proxy.id} in pod {proxy.pod} returned status {request.status}{body} by itself"
            if reason.code == code:
                why = f", because {reason.text}" if reason.text else _describe_filters(evidence, hop)
                yield Problem(text + why, side.datacenter, hop)
        elif request.ended == "closed" and code in FILTER_CODES:
            counted = [name for name in proxy.counters if not name.startswith("http.")]
            for reason in REASONS:
                if reason.code == code and any(_has_end(name, reason) and not proxy.is_busy(name) for name in counted):
                    yield Problem(f"{proxy.id} closed the connection, because {reason.text}", side.datacenter, hop)


def _find_reason(evidence: Evidence, proxy: Proxy, hop: Hop) -> Reason:
    """Return the reason in the response's body, or else in counters that other requests rarely increase."""
    body = evidence.request.body if evidence.request else ""
    for timeout in (*path_settings.list_request_timeouts(evidence), *path_settings.list_connect_timeouts(evidence)):
        if timeout.hop == hop and (timeout.name != CONNECT_TIMEOUT or "timeout" in body):
            return Reason("upstream_failed", f"the next hop did not respond within the {timeout}", ())
    listener = sidecar_evidence.find_listener(evidence, hop)
    used = (
        *(f"cluster.{cluster.name}." for cluster in request_progress.find_target_clusters(proxy, evidence)),
        *((listener.prefix,) if listener else ()),
    )
    counted = [name for name in proxy.counters if name.startswith(used) or not name.startswith(("cluster.", "http."))]
    in_body = (reason for reason in REASONS if any(text in body for text in reason.bodies))
    in_counters = (
        reason for name in sorted(counted, key=proxy.is_busy) for reason in REASONS if _has_end(name, reason)
    )
    return next(in_body, None) or next(in_counters, UNKNOWN)


def _has_end(counter: str, reason: Reason) -> bool:
    """Return whether a counter shows a reason. Filters can have a prefix of their own before the counter's name."""
    parts = counter.split(".")
    return counter.endswith(reason.counters) or ".".join((*parts[-3:-2], parts[-1])) in reason.counters


def _describe_filters(evidence: Evidence, hop: Hop) -> str:
    listener = sidecar_evidence.find_listener(evidence, hop)
    unusual = [name for name in listener.filters if not name.endswith(USUAL_FILTERS)] if listener else []
    return f"; it has these additional filters: {', '.join(unusual)}" if unusual else ""


@REPLIES.add(
    "route_missing",
    "a sidecar has no route for the request",
    symptom="the sidecar returns 404 or 503 (response flag NR or NC)",
    evidence=f"{OWN_RESPONSE}, and no_route or no_cluster increased",
    fix="trace another URL path with --path, or correct the routes in the service-router or escape hatch. "
    "List the routers with: {consul} config list -kind service-router",
)
def _detect_route_missing(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "route_missing")


@REPLIES.add(
    "rate_limited",
    "an Envoy has reached a rate limit",
    hop="destination sidecar",
    symptom="the Envoy returns 429 or closes the connection (response flag RL)",
    evidence="rate_limited or over_limit increased during the tagged request",
    fix=f"send fewer requests, or raise the limit. Check RateLimits, {EXTENSIONS}",
)
def _detect_rate_limited(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "rate_limited")


@REPLIES.add(
    "fault_injected",
    "a sidecar injects faults",
    symptom="the sidecar returns the configured status (response flag FI)",
    evidence=f"{OWN_RESPONSE}, and fault.aborts_injected increased",
    fix=f"remove the fault filter. Check {EXTENSIONS}",
)
def _detect_fault_injected(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "fault_injected")


@REPLIES.add(
    "authorization_denied",
    "a sidecar's JWT filter or authorization service rejects the request",
    hop="destination sidecar",
    symptom="the sidecar returns 401 or 403, or closes the connection (response flag UAEX). "
    "Requests with credentials may work",
    evidence="a counter of the filter jwt_authn or ext_authz increased during the tagged request",
    fix=f"send credentials with --header. If that fails too, check the authorization service in {EXTENSIONS}",
)
def _detect_authorization_denied(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "authorization_denied")


@REPLIES.add(
    "envoy_reply",
    "a sidecar responds instead of the service",
    symptom="clients get a response, but the service receives no request",
    evidence=f"{OWN_RESPONSE} for another reason, such as a Lua or Wasm filter, a redirect or a fixed response",
    fix=f"find the filter or route that responds. Check {EXTENSIONS}",
)
def _detect_envoy_reply(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "envoy_reply")


@REPLIES.add(
    "rbac_denied",
    "a sidecar's RBAC filter denies the request",
    hop="destination sidecar",
    symptom="the sidecar returns 403",
    evidence=f"{OWN_RESPONSE}, rbac.denied increased, and no other cause explains it",
    fix="check the intentions of all services to which the request can be routed: meshkit intentions",
    severity="suspected",
    rank=Rank.SYMPTOM,
)
def _detect_rbac_denied(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "rbac_denied")


@REPLIES.add(
    "upstream_failed",
    "a sidecar returns an error, because it got no valid response from the next hop",
    symptom="the sidecar returns 502, 503 or 504 (response flag UF, UC, UR, UH, UO, UT or UPE)",
    evidence=f"{OWN_RESPONSE}, a counter of failed connections or requests increased, and no other cause explains it",
    fix="search the Envoy's log at the time of the request: {pod_logs}",
    severity="suspected",
    rank=Rank.SYMPTOM,
)
def _detect_upstream_failed(evidence: Evidence) -> Problems:
    return _find_replies(evidence, "upstream_failed")


TIMEOUTS = Causes[Evidence]("source sidecar")


def _find_handshake(evidence: Evidence) -> Measurement | None:
    """Return the measurement of a connection from the source's cluster to the destination's sidecar."""
    name = measurement_keys.END_TO_END if evidence.route.crosses else measurement_keys.AT_SIDECAR
    return evidence.measurements.get(name)


def _create_detection(timeout: Timeout, text: str, severity: Severity | None) -> Problem:
    origin = timeout.origin
    names = {}
    if origin is None:
        fix = f"raise the {timeout.name} in the config entry, Envoy extension or escape hatch of {timeout.proxy.id}"
    elif origin.kind:
        fix = f"raise {origin.key}. Show the entry with: {{consul}} config read -kind {{kind}} -name {{name}}"
        names = {"kind": origin.kind, "name": origin.name}
    else:
        fix = f"raise {origin}"
    return Problem(text=text, datacenter=timeout.datacenter, hop=timeout.hop, names=names, severity=severity, fix=fix)


@TIMEOUTS.add(
    "connect_timeout_short",
    "the connect timeout of an Envoy is too short",
    symptom="the Envoy aborts every connection (response flag UF)",
    evidence="upstream_cx_connect_timeout increased, and the cluster's connect_timeout is shorter than a measured "
    "connection. For the connection to the service, a setting must have changed the timeout",
    fix="raise the setting that the evidence names, such as ConnectTimeout in the destination's service-resolver: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_connect_timeout(evidence: Evidence) -> Problems:
    connections = {
        "source sidecar": _find_handshake(evidence),
        "source gateway": evidence.measurements.get(measurement_keys.FORWARD),
        "destination gateway": evidence.measurements.get(measurement_keys.SIDECAR),
    }
    for timeout in path_settings.list_connect_timeouts(evidence):
        text = f"{timeout.proxy.id} aborts connections after its {timeout}"
        measured = connections.get(timeout.hop)
        if measured and measured.ok and measured.total_s and timeout.seconds < measured.total_s:
            yield _create_detection(timeout, f"{text}, but connecting takes {format_seconds(measured.total_s)}", None)
        elif timeout.hop == "destination sidecar" and timeout.origin:
            yield _create_detection(timeout, f"{text}, because the service does not accept them in time", None)


@TIMEOUTS.add(
    "request_timeout_short",
    "a request or idle timeout of a sidecar is too short",
    symptom="the sidecar returns 504 or 408, or closes the connection (response flag UT, SI or DT)",
    evidence="the counter of the timeout increased during the tagged request, although the path works",
    fix="raise the setting that the evidence names, such as RequestTimeout in the destination's service-resolver: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_request_timeout(evidence: Evidence) -> Problems:
    handshake = _find_handshake(evidence)
    network = evidence.measurements.get(measurement_keys.FORWARD)
    for timeout in path_settings.list_request_timeouts(evidence):
        text = f"{timeout.proxy.id} ended the request after its {timeout}"
        severity: Severity | None = None
        if sidecar_service_causes.is_too_slow_for(evidence, timeout):
            continue
        if timeout.hop == "source sidecar":
            if handshake and not handshake.ok:
                continue
            severity = None if handshake else "suspected"
            if network and network.rtt_s:
                text += f"; a round trip between the datacenters takes {format_seconds(network.rtt_s)}"
        yield _create_detection(timeout, text, severity)
