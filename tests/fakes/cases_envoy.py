"""Define cases in which a token lacks a right, a timeout expires, an Envoy responds or config entries differ."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from fakes import changes
from fakes import evidence as seen
from fakes.cases import NO_ENDPOINT, UNCONFIGURED, Case
from fakes.changes import Change
from fakes.evidence import FAR, NEAR
from meshkit.diagnosis.trace.mesh.sidecar_evidence import DNS, REPLICATION, Evidence, Right, TokenCheck
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.envoy_admin import EnvoyCluster, Listener, Route

UPSTREAM, PUBLIC, APP = "http.upstream.backend.", "http.public_listener.", "cluster.local_app."
READ_BACKEND = ((Right("aks", "service", "backend", "read"),),)
UNHEALTHY = EnvoyCluster(FAR, (("10.43.1.1", 443, "unhealthy"),))
TIMED_OUT = "upstream request timeout"
HTTP = {"service-defaults": {"backend": {"Protocol": "http"}}}


def both(*steps: Change) -> Change:
    """Return a function that makes several changes in order."""

    def change(evidence: Evidence) -> Evidence:
        for step in steps:
            evidence = step(evidence)
        return evidence

    return change


def token(holder: str, datacenter: str = "eks", **more: Any) -> Change:
    """Return a function that adds a token that may not read the destination."""
    check = replace(TokenCheck(holder, datacenter, "1234", "web", unmet=READ_BACKEND), **more)
    return lambda e: replace(e, tokens=(check,))


def entries(source: dict[str, Any], destination: dict[str, Any] | None = None) -> Change:
    """Return a function that sets the config entries of both datacenters."""
    return lambda e: seen.with_views(
        e, {"entries": source}, {"entries": source if destination is None else destination}
    )


def from_source(status: int, body: str, counters: dict[str, int], *routes: Route) -> Change:
    """Return a function that lets the source's sidecar respond before the request reaches another Envoy."""

    def change(evidence: Evidence) -> Evidence:
        evidence = changes.counted(evidence, sidecar=counters, gateway={})
        evidence = seen.with_proxy(evidence, "source sidecar", filter_chains=(Listener(9000, UPSTREAM, routes=routes),))
        return seen.with_request(
            evidence, status=status, head=f"HTTP/1.1 {status} {body}", body=body, is_forwarded=False
        )

    return change


def from_destination(status: int, body: str, counters: dict[str, int], *routes: Route) -> Change:
    """Return a function that gives the destination's sidecar these counters for a response."""

    def change(evidence: Evidence) -> Evidence:
        filters = ("envoy.filters.http.lua", "envoy.filters.http.router")
        evidence = seen.with_proxy(
            evidence,
            "destination sidecar",
            filter_chains=(Listener(20000, PUBLIC, is_public=True, filters=filters, routes=routes),),
            counters={f"{PUBLIC}downstream_rq_{status // 100}xx": 1} | counters,
        )
        return seen.with_request(
            evidence, status=status, head=f"HTTP/1.1 {status} {body}", body=body, is_forwarded=True
        )

    return change


def limit(seconds: float, name: str = envoy_admin.ROUTE_TIMEOUT, prefix: str = "/") -> Route:
    """Return a route with a timeout."""
    return Route({"prefix": prefix}, {name: seconds})


def short_gateway_timeout(evidence: Evidence) -> Evidence:
    """Return evidence that the source's gateway aborts connections after 20 ms."""
    cluster = replace(seen.cluster(NEAR, *seen.AKS), connect_timeout_s=0.02)
    counters = {f"cluster.{NEAR}.upstream_cx_connect_timeout": 1}
    return seen.closed(seen.with_proxy(evidence, "source gateway", clusters={NEAR: cluster}, counters=counters))


SHORT_ROUTE = from_source(504, TIMED_OUT, {f"cluster.{FAR}.upstream_rq_timeout": 1}, limit(0.02))
RESET = from_source(503, "upstream connect error", {f"cluster.{FAR}.upstream_cx_destroy_remote_with_active_rq": 1})
SERVED = {f"{APP}upstream_cx_total": 1, f"{APP}upstream_cx_rx_bytes_total": 90}
DIFFERENT = entries(HTTP, {"service-defaults": {}})

CASES = (
    Case(
        "token_lacks_right",
        "source sidecar",
        both(token("source sidecar"), changes.envoy("source sidecar", clusters={FAR: NO_ENDPOINT})),
    ),
    Case(
        "token_lacks_right",
        "source sidecar",
        both(token("source sidecar"), changes.envoy("source sidecar", clusters={FAR: UNHEALTHY})),
    ),
    Case("token_lacks_right", "source sidecar", token("source sidecar"), "degraded"),
    Case(
        "token_lacks_right",
        "source gateway",
        both(token("source gateway"), changes.envoy("source gateway", clusters={})),
    ),
    Case(
        "token_lacks_right",
        "destination gateway",
        both(token("destination gateway", "aks"), changes.envoy("destination gateway", clusters={})),
    ),
    Case(
        "token_lacks_right",
        "destination sidecar",
        both(token("destination sidecar", "aks"), changes.envoy("destination sidecar", **UNCONFIGURED)),
    ),
    Case("token_lacks_right", "lookup", both(token(DNS), changes.dns("name_not_found", by_name=True))),
    Case("token_lacks_right", "lookup", both(token(DNS), changes.dns("name_not_found")), "degraded"),
    Case("token_lacks_right", "lookup", both(token(REPLICATION), DIFFERENT, seen.closed)),
    Case(
        "proxy_token_unknown",
        "source sidecar",
        both(
            token("source sidecar", accessor="", unmet=()),
            changes.envoy("source sidecar", connected=False, **UNCONFIGURED),
        ),
    ),
    Case("request_timeout_short", "source sidecar", SHORT_ROUTE),
    Case(
        "request_timeout_short",
        "destination sidecar",
        from_destination(504, TIMED_OUT, {f"{APP}upstream_rq_timeout": 1, f"{APP}upstream_cx_total": 1}, limit(0.1)),
    ),
    Case("connect_timeout_short", "source gateway", short_gateway_timeout),
    Case("route_missing", "source sidecar", from_source(404, "", {f"{UPSTREAM}no_route": 1})),
    Case("fault_injected", "source sidecar", from_source(500, "fault filter abort", {})),
    Case(
        "rate_limited",
        "destination sidecar",
        from_destination(429, "", {"limit.http_local_rate_limit.rate_limited": 1}),
    ),
    Case(
        "rate_limited",
        "destination sidecar",
        changes.envoy("destination sidecar", counters={"local_rate_limit.inbound.rate_limited": 1}),
    ),
    Case(
        "authorization_denied", "destination sidecar", from_destination(403, "", {f"{PUBLIC}ext_authz.own.denied": 1})
    ),
    Case("authorization_denied", "destination sidecar", from_destination(401, "Jwt is missing", {})),
    Case("envoy_reply", "destination sidecar", from_destination(200, "maintenance", {})),
    Case("envoy_reply", "source sidecar", from_source(301, "", {})),
    Case(
        "rbac_denied",
        "destination sidecar",
        both(
            changes.passes(changes.views({"rule": None}, {"rule": None})),
            from_destination(403, "RBAC: access denied", {}),
        ),
    ),
    Case("upstream_failed", "source sidecar", RESET),
    Case("config_differs", "lookup", both(DIFFERENT, seen.closed)),
    Case("config_differs", "lookup", both(DIFFERENT, changes.chain(protocol="http"))),
    Case("config_differs", "control plane", DIFFERENT, "degraded"),
)
