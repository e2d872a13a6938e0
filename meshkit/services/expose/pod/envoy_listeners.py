"""Create Envoy's listeners.

Only their filter chains and matchers may change. Any other change would end all connections of the listener.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from meshkit.services.expose.pod import envoy_http, envoy_lines, envoy_serving, envoy_telemetry
from meshkit.services.expose.pod.envoy_parts import (
    BUFFER,
    RECEIVE_BUFFER,
    TYPES,
    UNSENT_LIMIT,
    create_address,
    create_pipe,
)
from meshkit.services.expose.pod.filter_chains import create_chain, select
from meshkit.services.expose.pod.proxy_names import ALIVE_PORT, ANY_HOST, LOCAL_PORT, OVERFLOW_PORT, TUNNEL_PORT
from meshkit.services.expose.pod.proxy_view import Import, Json, View
from meshkit.services.expose.pod.relay.relay_contract import (
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    REFUSALS_SOCKET,
    STREAMS_SOCKET,
    TLS_SOCKET,
)

LISTENER = f"{TYPES}config.listener.v3.Listener"
KEEPALIVE = (
    {"description": "SO_KEEPALIVE", "level": 1, "name": 9, "int_value": 1},
    {"description": "TCP_KEEPIDLE", "level": 6, "name": 4, "int_value": KEEPALIVE_IDLE_S},
    {"description": "TCP_KEEPINTVL", "level": 6, "name": 5, "int_value": KEEPALIVE_INTERVAL_S},
    {"description": "TCP_KEEPCNT", "level": 6, "name": 6, "int_value": KEEPALIVE_PROBES},
)
"""Ends the connections of a lost node. They would keep those to the application open forever."""


def create_listeners(view: View) -> Iterator[Json]:
    """Yield the listeners for the relay, for the agent, and for each imported HTTP port."""
    chains = {
        ("streams", STREAMS_SOCKET): envoy_serving.create_streams_chain(view),
        ("mesh", TLS_SOCKET): envoy_serving.create_mesh_chain(view),
        ("refusals", REFUSALS_SOCKET): envoy_serving.create_refusals_chain(view),
    }
    for (name, path), chain in chains.items():
        yield _create_listener(name, chain, create_pipe(path), listener_filters=[envoy_serving.HEADER_READER])
    if any(map(view.is_own, view.peers)):
        yield _create_tcp_listener("local", envoy_serving.create_local_chain(view), "127.0.0.1", LOCAL_PORT)
    for name, port, routes in (("tunnel", TUNNEL_PORT, "source"), ("overflow", OVERFLOW_PORT, "overflow")):
        chain = create_chain(name, [envoy_http.create_loopback(view, routes)])
        yield _create_tcp_listener(name, chain, "127.0.0.1", port, bypass_overload_manager=True)
    logs = [envoy_telemetry.create_text_log(envoy_lines.LISTENER_FORMAT)]
    for each in view.imports:
        if each["protocol"] != "tcp":
            chain = create_chain(each["key"], [envoy_http.create_entrance(view, each)])
            yield _create_tcp_listener(_get_name(each), chain, ANY_HOST, each["listen"], access_log=logs)


def create_alive_listener() -> Json:
    """Return the listener for the liveness probe, which needs neither the agent nor its files."""
    chain = {"filters": [envoy_http.create_alive_responder()]}
    return {"name": "alive", "address": create_address(ANY_HOST, ALIVE_PORT), "filter_chains": [chain]}


def list_removed(view: View) -> set[str]:
    """Return the names of the listeners that must not stay, because the relay needs their ports."""
    return {_get_name(each) for each in view.imports if each["protocol"] == "tcp"}


def _get_name(port: Import) -> str:
    return f"import.{port['listen']}"


def _create_tcp_listener(name: str, chain: Json, host: str, port: int, **more: Any) -> Json:
    options = [UNSENT_LIMIT, RECEIVE_BUFFER, *KEEPALIVE]
    return _create_listener(name, chain, create_address(host, port), socket_options=options, **more)


def _create_listener(name: str, chain: Json, address: Json, **more: Any) -> Json:
    return {"@type": LISTENER, "name": name, "stat_prefix": name, "address": address, **select(chain), **BUFFER, **more}
