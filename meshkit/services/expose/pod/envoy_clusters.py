"""Create Envoy's clusters, whose names also label its counters.

``to.NAME.PORT.DATACENTER`` leads to another proxy, ``app.NAME.PORT`` to the application, and ``peer.IDENTITY`` carries
only the agent's requests. ``wire.NAME.PORT.DATACENTER`` carries the encrypted bytes of an HTTP port.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from meshkit.services.expose.pod import envoy_telemetry
from meshkit.services.expose.pod.envoy_http import PINGS, create_http2, create_upstream_options, get_http2
from meshkit.services.expose.pod.envoy_parts import (
    NO_LIMITS,
    SOCKET_OPTIONS,
    TLS,
    USUAL_ATTEMPTS,
    Attempts,
    create_cluster,
    create_extension,
    create_tls,
    list_alpn,
)
from meshkit.services.expose.pod.envoy_serving import create_application_cluster, find_inner_listeners
from meshkit.services.expose.pod.proxy_names import LOCAL_PORT, OVERFLOW_PORT, PATIENT, WIRE
from meshkit.services.expose.pod.proxy_view import Address, Detour, Import, Json, View

RENEWAL_S = 15
RENEWAL = {"max_connection_duration": f"{RENEWAL_S}s"}
"""After this time, new requests use a new connection, so that an old mesh gateway can end without failures."""

POLL_RENEWAL = {"max_connection_duration": "60s"}
"""The same for the agent's polls of another datacenter, which notice in this way that new connections fail.

Each connection holds a NAT port for two more minutes. The agent repeats a poll that an ending gateway has interrupted.
"""

WAN_PINGS = {"connection_keepalive": {"connection_idle_interval": "0.1s", "timeout": "1.5s"}}
LOCAL_PINGS = {"connection_keepalive": {"connection_idle_interval": "0.1s", "interval": "5s", "timeout": "10s"}}
"""Pings that end a broken connection to a peer soon, so that the agent's next request uses a new one.

Each ping travels with a request, because each further packet wakes up both gateways and both proxies.
"""

WAN_CONNECT_S = 1.75
"""The time after which the agent's connection to a remote peer counts as broken if it has not opened."""

SEARCHING_PINGS = {"connection_keepalive": {"interval": "0.25s", "timeout": "1.5s"}}
"""While a node may be lost, spare connections wait without requests."""

DISTANT_PINGS = {"connection_keepalive": {"interval": "0.25s", "timeout": "7s"}}
"""Envoy times the first ping while it still connects, so that ping's answer takes three round trips."""


STREAMS = 8
"""The streams in one HTTP/2 connection between proxies. A lost packet delays all of them."""

OWN_POOLS = {"connection_pool_per_downstream_connection": True}
"""In a shared pool, one failed attempt fails all waiting clients, and spare connections reach the application."""

PARALLEL_ATTEMPTS = {"preconnect_policy": {"per_upstream_preconnect_ratio": 3}}
"""With one stream for each connection, this opens three connections for a request."""

RESPONSIVE_ATTEMPTS = Attempts(10)
"""While a peer responds, a failed handshake shows only that one of several gateways or proxies is bad."""

SHORT_ATTEMPTS = Attempts(100, pause_s=0.1)
"""With a lost node, as few as one of six attempts works. For HTTP, each failure ends the attempts of all waiting
requests, so under load only the random pauses make the attempts last, for 5 s on average."""


def get_calling_attempts(view: View, identities: Iterable[str], usual: Attempts = USUAL_ATTEMPTS) -> Attempts:
    """Return how often a proxy tries to connect to one of these peers. Usually, a pod may have just ended."""
    return SHORT_ATTEMPTS if any(view.get_detour(each).connect_timeout_s for each in identities) else usual


def has_wire(view: View, port: Import, identity: str) -> bool:
    """Return whether a port's connections to a peer pass a listener that can close them.

    One serving datacenter needs that too, because its streams may still be open when a second one is added.
    """
    return port["protocol"] != "tcp" and not view.is_own(identity)


def create_clusters(view: View) -> Iterator[Json]:
    """Yield all clusters."""
    yield from envoy_telemetry.create_collector_clusters(view)
    for identity in view.peers:
        yield _create_peer_cluster(view, identity)
        yield _create_patient_cluster(view, identity)
    for port in view.imports:
        if port["overflow"]:
            cluster = create_cluster(f"overflow.{port['key']}", [("127.0.0.1", OVERFLOW_PORT)])
            yield cluster | create_upstream_options(get_http2(view, port), {"idle_timeout": "60s"})
        for name in port["peers"]:
            yield from _create_import_clusters(view, port, name)
    for export in view.exports:
        yield create_application_cluster(view, export)
    for name, address in find_inner_listeners(view).items():
        yield create_cluster(name, [address]) | OWN_POOLS


def _create_peer_cluster(view: View, identity: str) -> Json:
    detour = view.get_detour(identity)
    is_local = view.peers[identity]["datacenter"] == view.config["datacenter"]
    http2 = create_http2(view.limits["window_bytes"])
    cluster = _create_mesh_cluster(view, f"peer.{identity}", identity)
    if is_local:
        http2 |= LOCAL_PINGS
    elif detour.is_distant:
        http2 |= DISTANT_PINGS
    else:
        http2 |= SEARCHING_PINGS if detour.status_timeout_s else WAN_PINGS
        cluster["connect_timeout"] = f"{WAN_CONNECT_S}s"
    if detour.status_timeout_s:
        http2 |= {"max_concurrent_streams": 1}
        cluster |= PARALLEL_ATTEMPTS
    own = Detour(gateways=detour.gateways, connect_timeout_s=detour.status_timeout_s)
    options = create_upstream_options(http2, RENEWAL if is_local else POLL_RENEWAL)
    return _renew(_follow(cluster | options, own), detour.status_renewals)


def _create_patient_cluster(view: View, identity: str) -> Json:
    """Return a cluster without pings or short timeouts. Each ``PatientPoll`` gets a new connection."""
    options = create_upstream_options(create_http2(view.limits["window_bytes"]), {"max_requests_per_connection": 2})
    return _create_mesh_cluster(view, f"{PATIENT}.{identity}", identity) | options


def _create_import_clusters(view: View, port: Import, datacenter: str) -> Iterator[Json]:
    """Yield clusters that don't depend on health or weights."""
    path = f"{port['key']}.{datacenter}"
    identity = port["peers"][datacenter]
    detour = view.get_detour(identity)
    if port["protocol"] == "tcp":
        cluster = _create_mesh_cluster(view, f"to.{path}", identity, list_alpn(port, view.config["identity"]))
        yield _follow(cluster | _limit(view, port) | OWN_POOLS, detour)
        return
    http2 = get_http2(view, port)
    if http2:
        http2 = http2 | PINGS | {"max_concurrent_streams": STREAMS}
    cluster = _create_mesh_cluster(view, f"to.{path}", identity) | _limit(view, port)
    cluster = _renew(_follow(cluster | create_upstream_options(http2, RENEWAL), detour), detour.renewals)
    if has_wire(view, port, identity):
        wire = f"{WIRE}.{path}"
        yield _follow(create_cluster(wire, _find_endpoints(view, identity)), detour)
        cluster = _send_inside(cluster, wire)
    yield cluster


def _follow(cluster: Json, detour: Detour) -> Json:
    """Return a cluster with the addresses and the timeout of a detour."""
    changes: Json = {}
    if detour.gateways:
        changes["load_assignment"] = create_cluster(cluster["name"], detour.gateways)["load_assignment"]
    if detour.connect_timeout_s:
        changes["connect_timeout"] = f"{detour.connect_timeout_s}s"
    return cluster | changes


def _renew(cluster: Json, count: int) -> Json:
    """Return an HTTP cluster that changes with ``count``. Envoy then closes each connection after its requests."""
    return cluster | {"metadata": {"filter_metadata": {"meshkit": {"renewals": count}}}}


def _send_inside(cluster: Json, listener: str) -> Json:
    """Let a cluster connect to a listener within Envoy."""
    host = {"endpoint": {"address": {"envoy_internal_address": {"server_listener_name": listener}}}}
    assignment = {"cluster_name": cluster["name"], "endpoints": [{"lb_endpoints": [host]}]}
    return {key: value for key, value in cluster.items() if key not in SOCKET_OPTIONS} | {"load_assignment": assignment}


def _limit(view: View, port: Import) -> Json:
    """Return limits that refuse further connections or requests. For HTTP, ``max_connections`` would queue them."""
    name = "max_connections" if port["protocol"] == "tcp" else "max_requests"
    limits = dict.fromkeys((name, "max_pending_requests"), view.limits["connections"])
    return {"circuit_breakers": {"thresholds": [NO_LIMITS | limits]}}


def _create_mesh_cluster(view: View, name: str, identity: str, alpn: Sequence[str] = ()) -> Json:
    peer = view.peers[identity]
    names = [{"exact": view.get_spiffe_id(identity, peer["datacenter"])}]
    tls = create_tls(names, is_local=view.is_own(identity)) | {"alpn_protocols": alpn}
    sni = view.get_server_name(identity, peer["datacenter"])
    return create_cluster(name, _find_endpoints(view, identity)) | {
        "transport_socket": create_extension("tls", f"{TLS}.UpstreamTlsContext", common_tls_context=tls, sni=sni)
    }


def _find_endpoints(view: View, identity: str) -> list[Address]:
    if view.is_own(identity):
        return [("127.0.0.1", LOCAL_PORT)]
    peer = view.peers[identity]
    address = view.addresses.get(peer["host"])
    return [(address, peer["port"])] if address else []
