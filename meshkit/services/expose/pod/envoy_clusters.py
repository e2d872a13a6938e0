"""Create Envoy's clusters, whose names also label its counters.

``to.NAME.PORT.DATACENTER`` leads through the relay to another proxy, and ``app.NAME.PORT`` to the application.
``peer.IDENTITY`` carries only the agent's requests. It has its own TLS connections, so that polls test handshakes.
"""

from __future__ import annotations

import random
from collections.abc import Iterator

from meshkit.services.expose.pod import envoy_telemetry
from meshkit.services.expose.pod.envoy_http import create_http2, create_upstream_options, get_http2
from meshkit.services.expose.pod.envoy_parts import (
    NO_LIMITS,
    SOCKET_OPTIONS,
    TLS,
    create_cluster,
    create_extension,
    create_pipe,
    create_tls,
)
from meshkit.services.expose.pod.envoy_serving import create_application_cluster
from meshkit.services.expose.pod.proxy_names import LOCAL_PORT, OVERFLOW_PORT, PATIENT
from meshkit.services.expose.pod.proxy_view import Import, Json, View
from meshkit.services.expose.pod.relay.relay_contract import get_import_socket

RENEWAL_S = 15
RENEWAL = {"max_connection_duration": f"{RENEWAL_S}s"}
"""After this time, new requests use a new connection, so that they spread over new proxies, and lanes become free."""

SHORT_IDLE = {"idle_timeout": "1s"}
"""An idle connection to the relay holds a lane, and a new one costs no round trip."""

POLL_RENEWAL = {"max_connection_duration": f"{random.randint(300, 600)}s"}  # noqa: S311 - no secret
"""The age of the connection for the polls of another datacenter. Each pod has its own, so that few end together.

Each connection holds a NAT port for two more minutes. The agent repeats a poll that an ending gateway has interrupted.
If new connections fail, the relay's dials show that sooner, and the resulting detour replaces this connection too.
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

PARALLEL_ATTEMPTS = {"preconnect_policy": {"per_upstream_preconnect_ratio": 3}}
"""With one stream for each connection, this opens three connections for a request."""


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
        if port["protocol"] != "tcp":
            yield from (_create_import_cluster(view, port, name) for name in port["peers"])
    for export in view.exports:
        yield create_application_cluster(view, export)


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
        cluster["connect_timeout"] = f"{detour.status_timeout_s}s"
    if detour.gateways:
        cluster["load_assignment"] = create_cluster(cluster["name"], detour.gateways)["load_assignment"]
    options = create_upstream_options(http2, RENEWAL if is_local else POLL_RENEWAL)
    return _renew(cluster | options, detour.status_renewals)


def _create_patient_cluster(view: View, identity: str) -> Json:
    """Return a cluster without pings or short timeouts. Each ``PatientPoll`` gets a new connection."""
    options = create_upstream_options(create_http2(view.limits["window_bytes"]), {"max_requests_per_connection": 2})
    return _create_mesh_cluster(view, f"{PATIENT}.{identity}", identity) | options


def _create_import_cluster(view: View, port: Import, datacenter: str) -> Json:
    """Return a cluster that doesn't depend on health or weights. With ``max_connections``, requests would queue up."""
    name = f"to.{port['key']}.{datacenter}"
    host = {"endpoint": {"address": create_pipe(get_import_socket(port["key"], datacenter))}}
    limits = dict.fromkeys(("max_requests", "max_pending_requests"), view.limits["connections"])
    http2 = get_http2(view, port)
    cluster = {key: value for key, value in create_cluster(name, []).items() if key not in SOCKET_OPTIONS} | {
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": [host]}]},
        "circuit_breakers": {"thresholds": [NO_LIMITS | limits]},
        **create_upstream_options(http2 and http2 | {"max_concurrent_streams": STREAMS}, RENEWAL | SHORT_IDLE),
    }
    return _renew(cluster, view.get_detour(port["peers"][datacenter]).renewals)


def _renew(cluster: Json, count: int) -> Json:
    """Return an HTTP cluster that changes with ``count``. Envoy then closes each connection after its requests."""
    return cluster | {"metadata": {"filter_metadata": {"meshkit": {"renewals": count}}}}


def _create_mesh_cluster(view: View, name: str, identity: str) -> Json:
    datacenter = view.peers[identity]["datacenter"]
    is_own = view.is_own(identity)
    tls = create_tls([{"exact": view.get_spiffe_id(identity, datacenter)}], is_local=is_own)
    sni = view.get_server_name(identity, datacenter)
    return create_cluster(name, [("127.0.0.1", LOCAL_PORT)] if is_own else view.find_peer(identity)) | {
        "transport_socket": create_extension("tls", f"{TLS}.UpstreamTlsContext", common_tls_context=tls, sni=sni)
    }
