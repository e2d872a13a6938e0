"""Create Envoy's listeners.

Only their filter chains and matchers may change. Any other change would end all connections of the listener.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from meshkit.services.expose.pod import envoy_affinity, envoy_http, envoy_lines, envoy_serving, envoy_telemetry
from meshkit.services.expose.pod.envoy_clusters import get_calling_attempts, has_wire
from meshkit.services.expose.pod.envoy_parts import (
    BUFFER,
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    RECEIVE_BUFFER,
    TYPES,
    UNSENT_LIMIT,
    create_address,
    create_extension,
    list_alpn,
)
from meshkit.services.expose.pod.filter_chains import (
    CLOSED,
    Choice,
    choose_always,
    choose_by_weight,
    create_chain,
    create_tcp_proxy,
)
from meshkit.services.expose.pod.peer_routing import Routing, Routings
from meshkit.services.expose.pod.proxy_names import (
    ALIVE_PORT,
    LOCAL_PORT,
    MESH_PORT,
    OVERFLOW_PORT,
    TUNNEL_PORT,
    WIRE,
)
from meshkit.services.expose.pod.proxy_view import Import, Json, View, has_affinity

LISTENER = f"{TYPES}config.listener.v3.Listener"
ANY = "0.0.0.0"  # noqa: S104 - a NetworkPolicy limits who can connect
KEEPALIVE = (
    {"description": "SO_KEEPALIVE", "level": 1, "name": 9, "int_value": 1},
    {"description": "TCP_KEEPIDLE", "level": 6, "name": 4, "int_value": KEEPALIVE_IDLE_S},
    {"description": "TCP_KEEPINTVL", "level": 6, "name": 5, "int_value": KEEPALIVE_INTERVAL_S},
    {"description": "TCP_KEEPCNT", "level": 6, "name": 6, "int_value": KEEPALIVE_PROBES},
)
"""Ends the connections of a lost node. They would keep those to the application open forever."""

INSPECTOR = create_extension("alpn", "filters.listener.tls_inspector.v3.TlsInspector", enable_ja4_fingerprinting=True)


def create_listeners(view: View, routings: Routings) -> Iterator[Json]:
    """Yield the listeners for other proxies, on loopback, and for each imported port."""
    addresses = {
        envoy_serving.MESH: (ANY, MESH_PORT),
        envoy_serving.LOCAL: ("127.0.0.1", LOCAL_PORT),
        **envoy_serving.find_inner_listeners(view),
    }
    for name, choice in envoy_serving.create_choices(view):
        yield _create_listener(name, choice, create_address(*addresses[name]), listener_filters=[INSPECTOR])
    for name, port, routes in (("tunnel", TUNNEL_PORT, "source"), ("overflow", OVERFLOW_PORT, "overflow")):
        choice = choose_always(create_chain(name, [envoy_http.create_loopback(view, routes)]))
        yield _create_listener(name, choice, create_address("127.0.0.1", port), bypass_overload_manager=True)
    for each in view.imports:
        routing = routings[each["key"]]
        yield from _create_wires(view, each, routing)
        choice = _create_entrance(view, each, routing)
        logs = [envoy_telemetry.create_text_log(envoy_lines.LISTENER_FORMAT)]
        yield _create_listener(f"import.{each['listen']}", choice, create_address(ANY, each["listen"]), access_log=logs)


def create_alive_listener() -> Json:
    """Return the listener for the liveness probe, which needs neither the agent nor its files."""
    chain = {"filters": [envoy_http.create_alive_responder()]}
    return {"name": "alive", "address": create_address(ANY, ALIVE_PORT), "filter_chains": [chain]}


def list_lost_owners(routings: Routings) -> set[str]:
    """Return the owners of the chains whose connections lead to a silent datacenter."""
    return {f"{key}.{datacenter}" for key, routing in routings.items() for datacenter in routing.lost}


def _create_listener(name: str, choice: Choice, address: Json | None = None, **more: Any) -> Json:
    """Return a listener. Without an address, only Envoy's own clusters can connect to it."""
    place: Json = {"internal_listener": {}}
    if address:
        place = {"address": address, "socket_options": [UNSENT_LIMIT, RECEIVE_BUFFER, *KEEPALIVE]}
    return {
        "@type": LISTENER,
        "name": name,
        "stat_prefix": name,
        "filter_chain_matcher": choice.matcher,
        "filter_chains": choice.chains,
        **place,
        **BUFFER,
        **more,
    }


def _create_wires(view: View, port: Import, routing: Routing) -> Iterator[Json]:
    """Yield listeners for an HTTP port's connections to other proxies. Envoy can't close those of a cluster."""
    for datacenter, identity in port["peers"].items():
        if has_wire(view, port, identity):
            path = f"{port['key']}.{datacenter}"
            chain = create_chain(path, [create_tcp_proxy(cluster=f"{WIRE}.{path}")])
            yield _create_listener(f"{WIRE}.{path}", choose_always(CLOSED if datacenter in routing.lost else chain))


def _create_entrance(view: View, port: Import, routing: Routing) -> Choice:
    """Return the chains for an application's connections."""
    key = port["key"]
    if port["protocol"] != "tcp":
        return choose_always(create_chain(key, [envoy_http.create_entrance(view, port)]))
    if not routing.weights:
        logs = envoy_telemetry.create_tcp_access_logs(view, port)
        # A filter whose cluster doesn't exist closes connections too, and can log them.
        return choose_always(create_chain(key, [create_tcp_proxy("", logs, cluster="none")]) if logs else CLOSED)
    return choose_by_weight([(_create_tcp_chain(view, port, name), weight) for name, weight in routing.weights.items()])


def _create_tcp_chain(view: View, port: Import, datacenter: str) -> Json:
    """Return a chain for only one datacenter, so that its connections can end without the others."""
    path = f"{port['key']}.{datacenter}"
    filters = [envoy_affinity.create_sender(list_alpn(port, view.config["identity"]))] if has_affinity(port) else []
    proxy = create_tcp_proxy(
        envoy_lines.CALLING_FORMAT,
        envoy_telemetry.create_tcp_access_logs(view, port),
        cluster=f"to.{path}",
        max_connect_attempts=get_calling_attempts(view, [port["peers"][datacenter]]).number,
    )
    return create_chain(path, [*filters, proxy])
