"""Make sidecars respond by themselves, with Envoy extensions and with listeners from the escape hatch."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tracing.breaking.breakage import breakage
from tracing.world import World

from meshkit.mesh.consul.capabilities import ENVOY_EXTENSIONS
from meshkit.mesh.consul.consul_names import service_sni

TYPE = "type.googleapis.com/envoy.extensions.filters"
ALWAYS = {"default_value": {"numerator": 100}, "runtime_key": "always"}


@contextmanager
def _listener(world: World, *filters: tuple[str, str, dict[str, Any]], prefix: str = "/") -> Iterator[None]:
    """Replace the upstream's listener with one that has these HTTP filters, and a route for a path prefix."""
    there = world.destination
    cluster = service_sni(there.name, there.datacenter, world.primary.ca_roots()["TrustDomain"])
    host = {"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": prefix}, "route": {"cluster": cluster}}]}
    manager = {
        "@type": f"{TYPE}.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "custom",
        "route_config": {"virtual_hosts": [host]},
        "http_filters": [
            {"name": f"envoy.filters.http.{name}", "typed_config": {"@type": f"{TYPE}.http.{name}.v3.{kind}"} | config}
            for name, kind, config in (*filters, ("router", "Router", {}))
        ],
    }
    listener = {
        "@type": "type.googleapis.com/envoy.config.listener.v3.Listener",
        "name": f"{there.name}?dc={there.datacenter}:127.0.0.1:9000",
        "address": {"socket_address": {"address": "127.0.0.1", "port_value": 9000}},
        "filter_chains": [
            {"filters": [{"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]}
        ],
    }
    with world.upstream(envoy_listener_json=json.dumps(listener)):
        world.configured(world.source, '"stat_prefix": "custom"')
        world.fails()
        yield


def _lua(status: int) -> list[dict[str, Any]]:
    script = f'function envoy_on_request(handle) handle:respond({{[":status"] = "{status}"}}, "maintenance") end'
    return [
        {"Name": "builtin/lua", "Arguments": {"ProxyType": "connect-proxy", "Listener": "inbound", "Script": script}}
    ]


@breakage("route_missing", "source sidecar", words=("404", "no route"))
def no_route(world: World) -> Iterator[None]:
    with _listener(world, prefix="/api"):
        yield


@breakage("fault_injected", "source sidecar", words=("418", "custom settings"))
def fault_injection(world: World) -> Iterator[None]:
    with _listener(world, ("fault", "HTTPFault", {"abort": {"http_status": 418, "percentage": {"numerator": 100}}})):
        yield


@breakage("rate_limited", "source sidecar", words=("429",))
def rate_limit(world: World) -> Iterator[None]:
    bucket = {"max_tokens": 1, "fill_interval": "3600s"}
    limit = {"stat_prefix": "limit", "token_bucket": bucket, "filter_enabled": ALWAYS, "filter_enforced": ALWAYS}
    with _listener(world, ("local_ratelimit", "LocalRateLimit", limit)):
        yield


@breakage("authorization_denied", "destination sidecar", words=("403", "does not respond"), needs=(ENVOY_EXTENSIONS,))
def authorization_service_is_down(world: World) -> Iterator[None]:
    config = {"GrpcService": {"Target": {"URI": "127.0.0.1:9191"}}}
    extension = {"Name": "builtin/ext-authz", "Required": True, "Arguments": {"Config": config}}
    with world.http():
        world.config("service-defaults", world.destination.name, Protocol="http", EnvoyExtensions=[extension])
        world.fails()
        yield


@breakage(
    "envoy_reply",
    "destination sidecar",
    words=("503", "maintenance", "envoy.filters.http.lua"),
    needs=(ENVOY_EXTENSIONS,),
)
def lua_filter_returns_an_error(world: World) -> Iterator[None]:
    with world.http():
        world.config("service-defaults", world.destination.name, Protocol="http", EnvoyExtensions=_lua(503))
        world.fails()
        yield


@breakage("envoy_reply", "destination sidecar", words=("202", "backend-sidecar-proxy"), needs=(ENVOY_EXTENSIONS,))
def lua_filter_returns_success(world: World) -> Iterator[None]:
    with world.http():
        world.config("service-defaults", world.destination.name, Protocol="http", EnvoyExtensions=_lua(202))
        world.fails()
        yield


@breakage("connection_limit", "source sidecar", words=("concurrent or pending requests",))
def request_limit(world: World) -> Iterator[None]:
    with world.http(), world.upstream(limits={"max_concurrent_requests": 0}):
        world.fails()
        yield


@breakage("service_closes", "service")
def service_closes_behind_http_sidecars(world: World) -> Iterator[None]:
    with world.http():
        world.switch("close")
        yield
        world.switch("")


@breakage("service_errors", "service", words=("one of the service's own requests",))
def service_passes_on_the_error_of_an_envoy(world: World) -> Iterator[None]:
    with world.http():
        world.switch("relay")
        yield
        world.switch("")
