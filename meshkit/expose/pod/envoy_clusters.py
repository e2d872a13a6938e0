"""Create Envoy's clusters, whose names also label its counters.

``to.NAME.PORT.DATACENTER`` leads to another proxy, ``app.NAME.PORT`` to the application, and ``peer.IDENTITY`` carries
only the agent's requests. ``wire.NAME.PORT.DATACENTER`` carries the encrypted bytes of an HTTP port that several
datacenters serve. ``tunnel.NAME.PORT.DATACENTER`` carries TCP while a proxy of commit 011abee6 serves the port.
``around.CLUSTER`` replaces a TCP cluster for new connections while a node is lost, and shares its counters.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass
from http import HTTPStatus

from meshkit.expose.pod.envoy_http import MULTIPLEXED, PINGS, create_http2, create_upstream_options
from meshkit.expose.pod.envoy_parts import (
    ANY_TCP_PORT,
    BUFFER,
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    RECEIVE_BUFFER,
    TLS,
    TYPES,
    UNSENT_LIMIT,
    create_address,
    create_extension,
    create_header,
    create_tls,
    get_alpn,
)
from meshkit.expose.pod.names import ALIVE, LOCAL_PORT, OVERFLOW_PORT, SERVICE_HEADER, TUNNEL_PORT, WIRE
from meshkit.expose.pod.routing import Routings
from meshkit.expose.pod.view import Address, Detour, Export, Import, Json, View

RENEWAL_S = 15
RENEWAL = {"max_connection_duration": f"{RENEWAL_S}s"}
"""After this time, new requests use a new connection, so that an old mesh gateway can end without failures."""

WAN_PINGS = {"connection_keepalive": {"interval": "0.25s", "timeout": "1.5s"}}
LOCAL_PINGS = {"connection_keepalive": {"interval": "1s", "timeout": "10s"}}
"""Pings that end a broken connection to a peer soon, so that the agent's next request uses a new one."""

TUNNEL_HTTP2 = create_http2(4 << 20) | PINGS
"""A tunnel loses the data that waits for its window when the server closes, so the window stays as it was."""

STREAMS = 8
"""The streams in one HTTP/2 connection between proxies. A lost packet delays all of them."""

AROUND = "around"

UNLIMITED = 1_000_000
NO_LIMITS = dict.fromkeys(("max_connections", "max_pending_requests", "max_requests", "max_retries"), UNLIMITED)
KEEPALIVE = {
    "tcp_keepalive": {
        "keepalive_time": KEEPALIVE_IDLE_S,
        "keepalive_interval": KEEPALIVE_INTERVAL_S,
        "keepalive_probes": KEEPALIVE_PROBES,
    }
}
"""Notices a gateway or an application whose node is lost, and keeps idle connections in the nodes' NAT tables."""

SOCKET_OPTIONS = {
    "upstream_connection_options": KEEPALIVE,
    "upstream_bind_config": {"socket_options": [UNSENT_LIMIT, RECEIVE_BUFFER]},
}

OWN_POOLS = {"connection_pool_per_downstream_connection": True}
"""In a shared pool, one failed attempt fails all waiting clients, and spare connections reach the application."""

PARALLEL_ATTEMPTS = {"preconnect_policy": {"per_upstream_preconnect_ratio": 3}}
"""With one stream for each connection, this opens three connections for a request."""

AVOID_LOST_PODS = {
    "connect_timeout": "0.75s",
    "outlier_detection": {
        "split_external_local_origin_errors": True,
        "consecutive_local_origin_failure": 2,
        "enforcing_consecutive_5xx": 0,
        "enforcing_success_rate": 0,
        "enforcing_local_origin_success_rate": 0,
        "interval": "1s",
        "base_ejection_time": "10s",
        "max_ejection_time": "30s",
        "max_ejection_percent": 50,
    },
}
"""Settings that try another pod soon, and skip a pod after two failed connections. No response counts as a failure."""


@dataclass(frozen=True)
class Attempts:
    """How often a proxy tries to connect, and the longest pause between two attempts of an HTTP request."""

    number: int
    pause_s: float = 0.025


ONE_ATTEMPT = Attempts(1)
USUAL_ATTEMPTS = Attempts(2)
APPLICATION_ATTEMPTS = Attempts(8)
SHORT_ATTEMPTS = Attempts(100, pause_s=0.1)
"""With a lost node, as few as one of six attempts works. For HTTP, each failure ends the attempts of all waiting
requests, so under load only the random pauses make the attempts last, for 5 s on average."""


def get_tcp_cluster(view: View, name: str, identity: str) -> str:
    """Return the name of the cluster that new connections use instead of the TCP cluster ``name``."""
    return f"{AROUND}.{name}" if view.get_detour(identity).is_active else name


def get_calling_attempts(view: View, identities: Iterable[str]) -> Attempts:
    """Return how often a proxy tries to connect to one of these peers. Usually, a pod may have just ended."""
    detours = map(view.get_detour, identities)
    return SHORT_ATTEMPTS if any(each.is_active and each.connect_timeout_s for each in detours) else USUAL_ATTEMPTS


def get_serving_attempts(view: View, export: Export) -> Attempts:
    """Return how often a proxy tries to connect to an application."""
    return APPLICATION_ATTEMPTS if view.has_several_nodes(export) else USUAL_ATTEMPTS


def create_clusters(view: View, routings: Routings) -> Iterator[Json]:
    """Yield all clusters."""
    yield _create_cluster("tunnel", [("127.0.0.1", TUNNEL_PORT)]) | create_upstream_options(TUNNEL_HTTP2, {})
    for identity in view.peers:
        yield _create_peer_cluster(view, identity)
    for port in view.imports:
        if port["overflow"]:
            cluster = _create_cluster(f"overflow.{port['key']}", [("127.0.0.1", OVERFLOW_PORT)])
            yield cluster | create_upstream_options(_get_http2(view, port), {"idle_timeout": "60s"})
        for name, identity in port["peers"].items():
            yield from _create_import_clusters(view, port, name)
            if routings[port["key"]].has_tunnels:
                cluster = _create_mesh_cluster(view, f"tunnel.{port['key']}.{name}", identity)
                yield cluster | create_upstream_options(TUNNEL_HTTP2, RENEWAL)
    for export in view.exports:
        yield _create_application_cluster(view, export)


def _create_peer_cluster(view: View, identity: str) -> Json:
    detour = view.get_detour(identity)
    is_local = view.peers[identity]["datacenter"] == view.config["datacenter"]
    http2 = create_http2(view.limits["window_bytes"]) | (LOCAL_PINGS if is_local else WAN_PINGS)
    cluster = _create_mesh_cluster(view, f"peer.{identity}", identity)
    if detour.status_timeout_s:
        http2 |= {"max_concurrent_streams": 1}
        cluster |= PARALLEL_ATTEMPTS
    own = Detour(gateways=detour.gateways if detour.is_active else (), connect_timeout_s=detour.status_timeout_s)
    return _renew(_follow(cluster | create_upstream_options(http2, RENEWAL), own), detour.status_renewals)


def _create_application_cluster(view: View, export: Export) -> Json:
    # Like kube-proxy, use terminating pods while no pod is ready.
    pods = view.find_endpoints(export) or view.find_endpoints(export, "serving")
    endpoints = [(export["host"], export["port"])] if export["host"] else pods
    cluster = _create_cluster(f"app.{export['key']}", endpoints)
    # Close idle connections before the application does, which would fail a request that starts at the same time.
    cluster |= create_upstream_options(_get_http2(view, export), {"idle_timeout": "1s"})
    if export["host"]:
        del cluster["upstream_bind_config"]  # a distant host needs large buffers
        cluster |= {"type": "STRICT_DNS", "dns_lookup_family": "V4_PREFERRED"}
    elif view.has_several_nodes(export):
        cluster |= AVOID_LOST_PODS
    return cluster


def _create_import_clusters(view: View, port: Import, datacenter: str) -> Iterator[Json]:
    """Yield clusters that don't depend on health or weights. A new TCP cluster would lose track of open connections."""
    path = f"{port['key']}.{datacenter}"
    identity = port["peers"][datacenter]
    has_alternative = len(port["peers"]) > 1
    detour = view.get_detour(identity)
    if port["protocol"] == "tcp":
        alpn = [get_alpn(port["key"], view.config["identity"]), ANY_TCP_PORT]
        cluster = _create_mesh_cluster(view, f"to.{path}", identity, alpn) | _limit(view, port) | OWN_POOLS
        for each in _add_detour(cluster, detour):
            yield _add_kill_switch(each, path) if has_alternative else each
        return
    # The wire exists also while it is unused, so that no request fails when a datacenter is added.
    wire = _create_cluster(f"{WIRE}.{path}", _find_endpoints(view, identity))
    for each in _add_detour(wire, detour):
        yield _add_kill_switch(each, path) if has_alternative else each
    http2 = _get_http2(view, port)
    cluster = _create_mesh_cluster(view, f"to.{path}", identity) | _limit(view, port)
    if http2:
        http2 = http2 | PINGS | {"max_concurrent_streams": STREAMS}
    cluster |= create_upstream_options(http2, RENEWAL)
    if detour.is_active:
        cluster = _follow(cluster, detour)
    cluster = _renew(cluster, detour.renewals)
    yield _send_through(cluster, get_tcp_cluster(view, wire["name"], identity)) if has_alternative else cluster


def _add_detour(cluster: Json, detour: Detour) -> Iterator[Json]:
    """Yield a TCP cluster, and a second one for the detour. Changing the first would disable its kill switch."""
    yield cluster
    if detour.gateways or detour.connect_timeout_s:
        name = cluster["name"]
        yield _follow(deepcopy(cluster), detour) | {"name": f"{AROUND}.{name}", "alt_stat_name": name}


def _follow(cluster: Json, detour: Detour) -> Json:
    """Return a cluster with the addresses and the timeout of a detour."""
    changes: Json = {}
    if detour.gateways:
        changes["load_assignment"] = _create_cluster(cluster["name"], detour.gateways)["load_assignment"]
    if detour.connect_timeout_s:
        changes["connect_timeout"] = f"{detour.connect_timeout_s}s"
    return cluster | changes


def _renew(cluster: Json, count: int) -> Json:
    """Return an HTTP cluster that changes with ``count``. Envoy then closes each connection after its requests."""
    return cluster | {"metadata": {"filter_metadata": {"meshkit": {"renewals": count}}}}


def _send_through(cluster: Json, wire: str) -> Json:
    """Let an HTTP cluster connect through a TCP cluster within Envoy, because the kill switch closes only TCP."""
    host = {
        "endpoint": {"address": {"envoy_internal_address": {"server_listener_name": WIRE}}},
        "metadata": {"filter_metadata": {WIRE: {"cluster": wire}}},
    }
    socket = create_extension(
        WIRE,
        "transport_sockets.internal_upstream.v3.InternalUpstreamTransport",
        passthrough_metadata=[{"kind": {"host": {}}, "name": WIRE}],
        transport_socket=cluster["transport_socket"],
    )
    without_options = {key: value for key, value in cluster.items() if key not in SOCKET_OPTIONS}
    return without_options | {
        "load_assignment": {"cluster_name": cluster["name"], "endpoints": [{"lb_endpoints": [host]}]},
        "transport_socket": socket,
    }


def _add_kill_switch(cluster: Json, path: str) -> Json:
    """Let Envoy close a cluster's connections when a route on loopback returns 410. Nothing else makes Envoy do that.

    All other failures of the check, as on a busy node, leave the connections open.
    """
    for host in cluster["load_assignment"]["endpoints"][0]["lb_endpoints"]:
        host["endpoint"]["health_check_config"] = {"address": create_address("127.0.0.1", TUNNEL_PORT)}
    check = {
        "interval": "0.5s",
        "no_traffic_interval": "2s",
        "timeout": "60s",
        "healthy_threshold": 1,
        "unhealthy_threshold": UNLIMITED,
        "transport_socket_match_criteria": {"plain": True},
        "http_health_check": {
            "path": "/",
            "request_headers_to_add": [create_header(SERVICE_HEADER, f"{ALIVE}/{path}")],
            "retriable_statuses": [{"start": 100, "end": HTTPStatus.GONE}, {"start": HTTPStatus.GONE + 1, "end": 600}],
        },
    }
    plain = create_extension("plain", "transport_sockets.raw_buffer.v3.RawBuffer")
    return cluster | {
        "health_checks": [check],
        "close_connections_on_host_health_failure": True,
        "transport_socket_matches": [{"name": "plain", "match": {"plain": True}, "transport_socket": plain}],
    }


def _get_http2(view: View, port: Import | Export) -> Json | None:
    return create_http2(view.limits["window_bytes"]) if port["protocol"] in MULTIPLEXED else None


def _limit(view: View, port: Import) -> Json:
    """Return limits that refuse further connections or requests. For HTTP, ``max_connections`` would queue them."""
    name = "max_connections" if port["protocol"] == "tcp" else "max_requests"
    limits = dict.fromkeys((name, "max_pending_requests"), view.limits["connections"])
    return {"circuit_breakers": {"thresholds": [NO_LIMITS | limits]}}


def _create_mesh_cluster(view: View, name: str, identity: str, alpn: Sequence[str] = ()) -> Json:
    peer = view.peers[identity]
    names = [{"exact": view.get_spiffe_id(identity, peer["datacenter"])}]
    tls = create_tls(names, is_local=view.is_own(identity)) | {"alpn_protocols": alpn}
    sni = f"{identity}.default.{peer['datacenter']}.internal.{view.trust_domain}"
    return _create_cluster(name, _find_endpoints(view, identity)) | {
        "transport_socket": create_extension("tls", f"{TLS}.UpstreamTlsContext", common_tls_context=tls, sni=sni)
    }


def _find_endpoints(view: View, identity: str) -> list[Address]:
    if view.is_own(identity):
        return [("127.0.0.1", LOCAL_PORT)]
    peer = view.peers[identity]
    address = view.addresses.get(peer["host"])
    return [(address, peer["port"])] if address else []


def _create_cluster(name: str, endpoints: Sequence[Address]) -> Json:
    hosts = [{"endpoint": {"address": create_address(*endpoint)}} for endpoint in endpoints]
    return {
        "@type": f"{TYPES}config.cluster.v3.Cluster",
        "name": name,
        "connect_timeout": "5s",
        "circuit_breakers": {"thresholds": [NO_LIMITS]},
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": hosts}]},
        **SOCKET_OPTIONS,
        **BUFFER,
    }
