"""Parse an Envoy's listeners from its configuration: their filters, routes and timeouts."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

Document = Mapping[str, Any]

ROUTE_TIMEOUT = "route timeout"
ROUTE_IDLE_TIMEOUT = "stream idle timeout"
PER_TRY_TIMEOUT = "per-try timeout"
REQUEST_TIMEOUT = "request timeout"
MAX_DURATION = "maximum stream duration"
TCP_IDLE_TIMEOUT = "TCP idle timeout"

DEFAULTS_S = {ROUTE_TIMEOUT: 15.0, ROUTE_IDLE_TIMEOUT: 300.0, TCP_IDLE_TIMEOUT: 3600.0}
"""Envoy's defaults, from https://www.envoyproxy.io/docs/envoy/v1.36.4/faq/configuration/timeouts."""

PATH_CONDITIONS = frozenset({"prefix", "path", "path_separated_prefix"})


@dataclass(frozen=True)
class Route:
    """An HTTP route. ``match`` is Envoy's RouteMatch, and ``timeouts`` contains seconds by the timeout's name."""

    match: Document = field(default_factory=dict)
    timeouts: Mapping[str, float] = field(default_factory=dict)

    def can_match(self, path: str) -> bool:
        """Return whether the route may apply to a URL path. Regular expressions and headers are not evaluated."""
        prefix = str(self.match.get("prefix") or self.match.get("path_separated_prefix") or "")
        exact = str(self.match.get("path") or path.partition("?")[0])
        if self.match.get("case_sensitive") is False:
            path = path.lower()
            prefix = prefix.lower()
            exact = exact.lower()
        return path.startswith(prefix) and exact == path.partition("?")[0]


@dataclass(frozen=True)
class Listener:
    """A listener's HTTP or TCP proxy. The names of its counters start with ``prefix``.

    ``filters`` are its HTTP filters. ``timeouts`` apply to routes without their own values.
    """

    port: int
    prefix: str
    is_public: bool = False
    filters: tuple[str, ...] = ()
    timeouts: Mapping[str, float] = field(default_factory=dict)
    routes: tuple[Route, ...] = ()

    @property
    def is_http(self) -> bool:
        """Whether the listener parses HTTP, so that it can respond by itself."""
        return self.prefix.startswith("http.")

    def list_limits(self, name: str, path: str) -> list[float]:
        """Return the seconds that a timeout may have for a URL path, one value for each route that may apply."""
        general = self.timeouts.get(name, DEFAULTS_S.get(name, 0.0))
        limits = []
        for route in self.routes:
            if route.can_match(path):
                limits.append(route.timeouts.get(name, general))
                if route.match.keys() <= PATH_CONDITIONS:
                    break
        return [limit for limit in limits or [general] if limit]  # 0 disables a timeout


def parse_listeners(listeners: Sequence[Document], routes: Document) -> tuple[Listener, ...]:
    """Parse the dynamic listeners of /config_dump. ``routes`` is its RoutesConfigDump."""
    tables = {
        entry["route_config"].get("name"): entry["route_config"]
        for entry in routes.get("dynamic_route_configs") or ()
        if "route_config" in entry
    }
    active = ((entry.get("active_state") or {}).get("listener") or {} for entry in listeners)
    return tuple(found for listener in active for found in _parse_listener(listener, tables))


def _parse_listener(listener: Document, tables: Mapping[str, Document]) -> Iterator[Listener]:
    port = int(_get(listener, "address", "socket_address", "port_value") or 0)
    is_public = str(listener.get("name", "")).startswith("public_listener")
    for chain in listener.get("filter_chains") or ():
        for entry in chain.get("filters") or ():
            config = entry.get("typed_config") or {}
            kind = str(config.get("@type", "")).rpartition(".")[2]
            prefix = config.get("stat_prefix", "")
            if kind == "TcpProxy":
                timeouts = _parse_timeouts({TCP_IDLE_TIMEOUT: config.get("idle_timeout")})
                yield Listener(port, f"tcp.{prefix}.", is_public, timeouts=timeouts)
            elif kind == "HttpConnectionManager":
                table = config.get("route_config") or tables.get(_get(config, "rds", "route_config_name"), {})
                filters = tuple(str(each.get("name", "")) for each in config.get("http_filters") or ())
                limits = {
                    ROUTE_IDLE_TIMEOUT: config.get("stream_idle_timeout"),
                    REQUEST_TIMEOUT: config.get("request_timeout"),
                    MAX_DURATION: _get(config, "common_http_protocol_options", "max_stream_duration"),
                }
                yield Listener(
                    port,
                    prefix=f"http.{prefix}.",
                    is_public=is_public,
                    filters=filters,
                    timeouts=_parse_timeouts(limits),
                    routes=_parse_routes(table),
                )


def _parse_routes(table: Document) -> tuple[Route, ...]:
    return tuple(_parse_route(route) for host in table.get("virtual_hosts") or () for route in host.get("routes") or ())


def _parse_route(route: Document) -> Route:
    action = route.get("route") or {}
    limits = {
        ROUTE_TIMEOUT: action.get("timeout"),
        ROUTE_IDLE_TIMEOUT: action.get("idle_timeout"),
        PER_TRY_TIMEOUT: _get(action, "retry_policy", "per_try_timeout"),
        MAX_DURATION: _get(action, "max_stream_duration", "max_stream_duration"),
    }
    return Route(route.get("match") or {}, _parse_timeouts(limits))


def _parse_timeouts(texts: Mapping[str, Any]) -> dict[str, float]:
    return {name: parse_duration(text) for name, text in texts.items() if text is not None}


def parse_duration(text: Any) -> float:
    """Parse a protobuf duration such as ``0.020s``. Return 0 if it is invalid."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?)s", str(text))
    return float(found[1]) if found else 0.0


def _get(document: Any, *keys: str) -> Any:
    for key in keys:
        document = (document or {}).get(key)
    return document
