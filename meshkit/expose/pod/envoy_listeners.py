"""Create Envoy's listeners.

Only their filter chains may change. Envoy then applies a change to new connections, and leaves open ones alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from meshkit.expose.pod import endings, envoy_access_log, envoy_http
from meshkit.expose.pod.envoy_clusters import (
    USUAL_ATTEMPTS,
    get_calling_attempts,
    get_serving_attempts,
    get_tcp_cluster,
)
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
from meshkit.expose.pod.names import LOCAL_PORT, MESH_PORT, OVERFLOW_PORT, SERVICE_HEADER, TUNNEL_PORT, WIRE
from meshkit.expose.pod.routing import Routing, Routings
from meshkit.expose.pod.view import Export, Import, Json, View

LISTENER = f"{TYPES}config.listener.v3.Listener"
ANY = "0.0.0.0"  # noqa: S104 - a NetworkPolicy limits who can connect
KEEPALIVE = (
    {"description": "SO_KEEPALIVE", "level": 1, "name": 9, "int_value": 1},
    {"description": "TCP_KEEPIDLE", "level": 6, "name": 4, "int_value": KEEPALIVE_IDLE_S},
    {"description": "TCP_KEEPINTVL", "level": 6, "name": 5, "int_value": KEEPALIVE_INTERVAL_S},
    {"description": "TCP_KEEPCNT", "level": 6, "name": 6, "int_value": KEEPALIVE_PROBES},
)
"""Ends the connections of a lost node. They would keep those to the application open forever."""


def create_listeners(view: View, routings: Routings) -> Iterator[Json]:
    """Yield the listeners for other proxies, on loopback, and for each imported port."""
    yield _create_serving_listener(view, "mesh", create_address(ANY, MESH_PORT), is_local=False)
    if any(map(view.is_own, view.peers)):
        yield _create_serving_listener(view, "local", create_address("127.0.0.1", LOCAL_PORT), is_local=True)
    for name, port, routes in (("tunnel", TUNNEL_PORT, "source"), ("overflow", OVERFLOW_PORT, "overflow")):
        chain = {"filters": [envoy_http.create_loopback(view, routes)]}
        yield _create_listener(name, create_address("127.0.0.1", port), [chain], bypass_overload_manager=True)
    yield _create_wire()
    for each in view.imports:
        chain = {"filters": _create_entrance(view, each, routings[each["key"]])}
        yield _create_listener(f"import.{each['listen']}", create_address(ANY, each["listen"]), [chain])


def _create_listener(name: str, address: Json, chains: Sequence[Json], **more: Any) -> Json:
    return {
        "@type": LISTENER,
        "name": name,
        "stat_prefix": name,
        "address": address,
        "socket_options": [UNSENT_LIMIT, RECEIVE_BUFFER, *KEEPALIVE],
        "filter_chains": chains,
        **BUFFER,
        **more,
    }


def _create_serving_listener(view: View, name: str, address: Json, *, is_local: bool) -> Json:
    """Return a listener for the exports. The local one has the same checks, and admits only the proxy's identity."""
    inspector = create_extension("alpn", "filters.listener.tls_inspector.v3.TlsInspector")
    chains = list(_create_mesh_chains(view, is_local=is_local))
    return _create_listener(name, address, chains, listener_filters=[inspector])


def _create_wire() -> Json:
    """Return a listener within Envoy, which connects to the cluster that the calling cluster's metadata names."""
    cluster = {"text_format_source": {"inline_string": f"%DYNAMIC_METADATA({WIRE}:cluster)%"}}
    choice = create_extension(
        "cluster",
        "filters.network.set_filter_state.v3.Config",
        on_new_connection=[{"object_key": "envoy.tcp_proxy.cluster", "format_string": cluster}],
    )
    return {
        "@type": LISTENER,
        "name": WIRE,
        "internal_listener": {},
        "filter_chains": [{"filters": [choice, _create_tcp_proxy("", cluster=WIRE)]}],
        **BUFFER,
    }


def _create_mesh_chains(view: View, *, is_local: bool) -> Iterator[Json]:
    """Yield a chain for HTTP, one for each TCP port and calling datacenter, and one that closes other connections."""
    if is_local:
        caller = {"exact": view.get_spiffe_id(view.config["identity"], view.config["datacenter"])}
    else:
        caller = {"prefix": f"spiffe://{view.trust_domain}/"}
    tls = _create_server_tls([caller], is_local=is_local)
    yield {"filters": [envoy_http.create_exit(view)], "transport_socket": tls}
    yield {
        "filter_chain_match": {"application_protocols": [envoy_http.UPLOAD_ALPN]},
        "filters": [envoy_http.create_exit(view, is_for_uploads=True)],
        "transport_socket": tls,
    }
    yield {"filter_chain_match": {"application_protocols": [ANY_TCP_PORT]}}
    for each in view.exports:
        if each["protocol"] == "tcp":
            yield from _create_tcp_chains(view, each, is_local=is_local)


def _create_tcp_chains(view: View, export: Export, *, is_local: bool) -> Iterator[Json]:
    """Yield chains that check callers during the handshake. An RBAC filter would let a server's greeting pass."""
    key = export["key"]
    for datacenter in sorted(set(export["callers"].values())):
        callers = [name for name, at in export["callers"].items() if at == datacenter and view.is_allowed(name)]
        if is_local:
            callers = list(filter(view.is_own, callers))
        if callers:
            yield {
                "filter_chain_match": {"application_protocols": [get_alpn(key, name) for name in callers]},
                "filters": [
                    _create_tcp_proxy(
                        endings.SERVING_FORMAT.format(f"from.{key}.{datacenter}"),
                        envoy_access_log.create_for_tcp(view, export, caller=datacenter),
                        cluster=f"app.{key}",
                        max_connect_attempts=get_serving_attempts(view, export).number,
                    )
                ],
                "transport_socket": _create_server_tls(
                    [{"exact": view.get_spiffe_id(name, datacenter)} for name in callers], is_local=is_local
                ),
            }


def _create_server_tls(callers: Sequence[Json], *, is_local: bool) -> Json:
    """Return TLS settings without resumption, which would skip the check of the caller's certificate."""
    return create_extension(
        "tls",
        f"{TLS}.DownstreamTlsContext",
        common_tls_context=create_tls(callers, is_local=is_local),
        require_client_certificate=True,
        disable_stateless_session_resumption=True,
        disable_stateful_session_resumption=True,
    )


def _create_entrance(view: View, port: Import, routing: Routing) -> list[Json]:
    """Return the filters for an application's connections. Without a filter, Envoy closes them."""
    key = port["key"]
    if port["protocol"] != "tcp":
        return [envoy_http.create_entrance(view, port)]
    logs = envoy_access_log.create_for_tcp(view, port)
    if routing.is_tunneled:
        tunnel = {"hostname": f"{port['name']}:{port['port']}", "headers_to_add": [create_header(SERVICE_HEADER, key)]}
        return [_create_tcp_proxy("", logs, cluster="tunnel", tunneling_config=tunnel)]
    chosen = [
        {"name": get_tcp_cluster(view, f"to.{key}.{name}", port["peers"][name]), "weight": weight}
        for name, weight in routing.weights.items()
    ]
    if not chosen:
        # A filter whose cluster doesn't exist closes connections too, and can log them.
        return [_create_tcp_proxy("", logs, cluster="none")] if logs else []
    attempts = get_calling_attempts(view, (port["peers"][name] for name in routing.weights))
    clusters = {"clusters": chosen}
    return [
        _create_tcp_proxy(
            endings.CALLING_FORMAT, logs, weighted_clusters=clusters, max_connect_attempts=attempts.number
        )
    ]


def _create_tcp_proxy(
    log_format: str,
    access_logs: Sequence[Json] = (),
    max_connect_attempts: int = USUAL_ATTEMPTS.number,
    **settings: Any,
) -> Json:
    """Return a filter without an idle timeout. ``log_format`` is for the log from which the agent counts."""
    log = create_extension(
        "log",
        "access_loggers.file.v3.FileAccessLog",
        path=endings.LOG,
        log_format={"text_format_source": {"inline_string": log_format}},
    )
    return create_extension(
        "tcp",
        "filters.network.tcp_proxy.v3.TcpProxy",
        stat_prefix="tcp",
        idle_timeout="0s",
        max_connect_attempts=max_connect_attempts,
        access_log=[log, *access_logs] if log_format else list(access_logs),
        **settings,
    )
