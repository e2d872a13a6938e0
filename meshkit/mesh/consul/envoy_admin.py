"""Turn the pages of Envoy's admin interface into the state of one Envoy.

A ``Proxy`` combines four pages with the counters before and after a request. It has the certificate, the clusters
with their endpoints, and the listeners with their routes and timeouts. Callers read the pages, so nothing here does
I/O. An Envoy that is starting has no listeners, and one without a configuration has no clusters.

See https://www.envoyproxy.io/docs/envoy/v1.36.4/operations/admin.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

from meshkit.base.kubernetes import get_value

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
    port = int(get_value(listener, "address.socket_address.port_value") or 0)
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
                table = config.get("route_config") or tables.get(get_value(config, "rds.route_config_name"), {})
                filters = tuple(str(each.get("name", "")) for each in config.get("http_filters") or ())
                limits = {
                    ROUTE_IDLE_TIMEOUT: config.get("stream_idle_timeout"),
                    REQUEST_TIMEOUT: config.get("request_timeout"),
                    MAX_DURATION: get_value(config, "common_http_protocol_options.max_stream_duration"),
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
        PER_TRY_TIMEOUT: get_value(action, "retry_policy.per_try_timeout"),
        MAX_DURATION: get_value(action, "max_stream_duration.max_stream_duration"),
    }
    return Route(route.get("match") or {}, _parse_timeouts(limits))


def _parse_timeouts(texts: Mapping[str, Any]) -> dict[str, float]:
    return {name: parse_duration(text) for name, text in texts.items() if text is not None}


def parse_duration(text: Any) -> float:
    """Parse a protobuf duration such as ``0.020s``. Return 0 if it is invalid."""
    found = re.fullmatch(r"(\d+(?:\.\d+)?)s", str(text))
    return float(found[1]) if found else 0.0


REQUEST_S = 3.0
"""Typical seconds between reading the counters before and after the tagged request."""

MAX_OTHERS = 0.5
"""Maximum number of other requests in REQUEST_S. With more, counters can't show what the tagged request did."""


@dataclass(frozen=True)
class ProxyCertificate:
    """The mesh certificate that a proxy presents."""

    spiffe: str
    not_before: datetime
    not_after: datetime
    serial: str = ""

    @property
    def trust_domain(self) -> str:
        """The host part of the SPIFFE ID."""
        return self.spiffe.removeprefix("spiffe://").partition("/")[0]

    @property
    def service(self) -> str:
        """The service in the SPIFFE ID."""
        return self.spiffe.rpartition("/svc/")[2]


@dataclass(frozen=True)
class EnvoyCluster:
    """A cluster in an Envoy's configuration. Each endpoint has an address, a port and, if unhealthy, Envoy's reason."""

    name: str
    endpoints: tuple[tuple[str, int, str], ...] = ()
    max_connections: int = 0
    connect_timeout_s: float = 5.0

    @property
    def healthy(self) -> tuple[tuple[str, int], ...]:
        """Endpoints to which Envoy sends requests."""
        return tuple((address, port) for address, port, reason in self.endpoints if not reason)


@dataclass(frozen=True)
class Proxy:
    """One Envoy. ``counters`` are increases during the tagged request, ``totals`` the values since Envoy started.

    ``flags`` are response flags from the access log, if Envoy writes one. ``rejected`` are Envoy's errors about its
    configuration. ``skew_s`` is positive if Envoy's clock is ahead of this machine's.
    """

    id: str
    pod: str
    state: str = "LIVE"
    connected: bool | None = True
    configured: bool = True
    rejected: tuple[str, ...] = ()
    warming: tuple[str, ...] = ()
    leaf: ProxyCertificate | None = None
    trusted: frozenset[str] = frozenset()
    clusters: Mapping[str, EnvoyCluster] = field(default_factory=dict)
    listeners: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    http: bool = False
    counters: Mapping[str, int] = field(default_factory=dict)
    totals: Mapping[str, int] = field(default_factory=dict)
    flags: tuple[str, ...] = ()
    skew_s: float | None = None
    uptime_s: float = 0.0
    filter_chains: tuple[Listener, ...] = ()

    def is_busy(self, *parts: str) -> bool:
        """Whether other requests are so frequent that they probably increased the counters with these name parts."""
        total = sum(value for name, value in self.totals.items() if all(part in name for part in parts))
        return self.uptime_s > 0 and total * REQUEST_S > MAX_OTHERS * self.uptime_s

    def growth(self, *parts: str) -> int:
        """Return the total increase of the counters whose names contain all of these parts."""
        return sum(value for name, value in self.counters.items() if all(part in name for part in parts))


ADMIN_PORT = 19000
"""The port on loopback that Consul sets in every bootstrap configuration."""

SERVER_INFO = "/server_info"
CERTS = "/certs"
CLUSTERS = "/clusters?format=json"
CONFIG = "/config_dump?include_eds"
STATS = "/stats?format=json"
BOOTSTRAP = "/config_dump?mask=bootstrap.dynamic_resources"
READY_LISTENER = "envoy_ready_listener"
GATEWAY_LISTENER = "all-interfaces:0.0.0.0:8443"
"""The light chart's listener in a mesh gateway's bootstrap configuration. It needs Consul's clusters."""

OWN = (
    "cluster.self_admin.",
    "cluster.local_agent.",
    "http.admin.",
    "http.envoy_ready.",
    "listener.admin.",
    "main_thread",
)
"""Counters of Envoy's admin interface, readiness and control plane, which increase without requests."""

CONTAINERS = ("mesh-gateway", "sidecar", "consul-dataplane", "envoy", "envoy-sidecar")
"""Names of containers that run Envoy in meshkit's charts, the official chart and manual installations."""


@dataclass(frozen=True)
class AdminData:
    """Parsed responses of the admin interface."""

    info: Document
    certs: Document
    clusters: Document
    config: Document


def has_envoy(pod: Document) -> bool:
    """Return whether a pod has a container that runs Envoy."""
    return any(name in CONTAINERS for name in list_containers(pod))


def list_containers(pod: Document) -> tuple[str, ...]:
    """Return the names of a pod's containers and native sidecars, which are init containers that keep running."""
    spec = pod.get("spec", {})
    native = (each for each in spec.get("initContainers") or () if each.get("restartPolicy") == "Always")
    return tuple(str(each["name"]) for each in (*spec.get("containers", ()), *native))


def parse_document(text: str) -> Document:
    """Parse a JSON object, or raise ValueError."""
    found = json.loads(text)
    if not isinstance(found, dict):
        raise ValueError("expected a JSON object")  # noqa: TRY004 - callers handle all invalid responses alike
    return found


def parse_counters(text: str) -> dict[str, int]:
    """Return all counters and gauges that depend on requests, and ``control_plane.connected_state``."""
    return {"control_plane.connected_state": 0} | {
        entry["name"]: int(entry["value"])
        for entry in parse_document(text).get("stats") or ()
        if isinstance(entry.get("value"), int) and not any(own in entry["name"] for own in OWN)
    }


def parse_token(text: str) -> str:
    """Return the ACL token that an Envoy's bootstrap configuration sends to Consul, or an empty string."""
    found = re.search(r'"key":\s*"x-consul-token",\s*"value":\s*"([^"]*)"', text)
    return found[1] if found else ""


def get_increases(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    """Return by how much each value increased. Gauges that decreased are left out."""
    return {name: value - before.get(name, 0) for name, value in after.items() if value > before.get(name, 0)}


def parse_date(response: bytes) -> datetime | None:
    """Return the Date header of an HTTP response, or None."""
    found = re.search(rb"\r\ndate: ([^\r\n]+)", response, re.IGNORECASE)
    try:
        at = parsedate_to_datetime(found[1].decode("ascii", errors="replace")) if found else None
    except ValueError:
        return None
    return at.replace(tzinfo=UTC) if at else None  # HTTP dates are always GMT


def parse_flags(log: str, since: datetime) -> tuple[str, ...]:
    """Return the response flags that an access log contains since a given time.

    The log has the JSON format that Consul sets by default:
    https://developer.hashicorp.com/consul/docs/connect/observability/access-logs
    """
    return tuple(dict.fromkeys(flag for line in log.splitlines() for flag in _parse_line(line, since)))


def _parse_line(line: str, since: datetime) -> Iterator[str]:
    try:
        entry = json.loads(line)
        at = datetime.fromisoformat(entry["start_time"])
        found = str(entry["response_flags"] or "-")
    except (ValueError, KeyError, TypeError):
        return  # lines of Envoy's own log are not JSON
    if at >= since and found != "-":
        yield from found.split(",")


def parse_proxy(pod: str, data: AdminData, before: Mapping[str, int], after: Mapping[str, int]) -> Proxy:
    """Return the state of an Envoy from its admin data and its counters before and after the request."""
    configs = {entry["@type"].rpartition(".")[2]: entry for entry in data.config.get("configs") or ()}
    listeners = tuple((configs.get("ListenersConfigDump") or {}).get("dynamic_listeners") or ())
    clusters: Document = configs.get("ClustersConfigDump") or {}
    public = [entry for entry in listeners if str(entry.get("name", "")).startswith("public_listener")]
    state = after.get("control_plane.connected_state")
    return Proxy(
        id=str(data.info.get("node", {}).get("id", "")),
        pod=pod,
        state=str(data.info.get("state", "")),
        connected=None if state is None else bool(state),
        configured=bool(listeners) or _has_own_listener(configs.get("ListenersConfigDump") or {}, clusters),
        rejected=tuple(_find_rejected(listeners, clusters)),
        warming=tuple(_find_warming(listeners, clusters)),
        leaf=parse_leaf(data.certs),
        trusted=frozenset(_get_trusted_roots(data.certs)),
        clusters=parse_clusters(data.clusters, clusters),
        listeners={entry["name"]: address for entry in listeners if (address := _get_address(entry))},
        http=any("http_connection_manager" in json.dumps(entry) for entry in public),
        counters=get_increases(before, after),
        totals=after,
        uptime_s=parse_duration(data.info.get("uptime_current_epoch")),
        filter_chains=parse_listeners(listeners, configs.get("RoutesConfigDump") or {}),
    )


def _has_own_listener(config: Document, clusters: Document) -> bool:
    """Return whether the bootstrap configuration has a usable listener other than the one for readiness probes."""
    unusable = {READY_LISTENER} if clusters.get("dynamic_active_clusters") else {READY_LISTENER, GATEWAY_LISTENER}
    names = (entry.get("listener", {}).get("name") for entry in config.get("static_listeners") or ())
    return any(name not in unusable for name in names)


def _find_rejected(listeners: tuple[Any, ...], clusters: Document) -> Iterator[str]:
    for entry in (*listeners, *(clusters.get("dynamic_active_clusters") or ())):
        if details := (entry.get("error_state") or {}).get("details"):
            yield f"{entry.get('name') or entry.get('cluster', {}).get('name', '')}: {details}"


def _find_warming(listeners: tuple[Any, ...], clusters: Document) -> Iterator[str]:
    for entry in clusters.get("dynamic_warming_clusters") or ():
        yield str(entry["cluster"]["name"])
    for entry in listeners:
        if "warming_state" in entry:
            yield str(entry["name"])


def parse_leaf(certs: Document) -> ProxyCertificate | None:
    """Return the newest certificate with a SPIFFE ID. The certificate for connections to Consul servers has none.

    Envoy also lists old certificates, as long as connections use them.
    """
    found = []
    for entry in certs.get("certificates") or ():
        for chain in (entry.get("cert_chain") or ())[:1]:
            uris = [name["uri"] for name in chain.get("subject_alt_names") or () if "uri" in name]
            if uris:
                begin = datetime.fromisoformat(chain["valid_from"])
                end = datetime.fromisoformat(chain["expiration_time"])
                found.append(
                    ProxyCertificate(
                        uris[0], not_before=begin, not_after=end, serial=str(chain.get("serial_number", ""))
                    )
                )
    return max(found, key=lambda each: each.not_before, default=None)


def _get_trusted_roots(certs: Document) -> Iterator[str]:
    """Yield the serial numbers of the mesh's CA roots, which have a SPIFFE ID."""
    for entry in certs.get("certificates") or ():
        for root in entry.get("ca_cert") or ():
            if any("uri" in name for name in root.get("subject_alt_names") or ()):
                yield str(root["serial_number"]).lower().lstrip("0")


def parse_clusters(statuses: Document, configured: Document) -> dict[str, EnvoyCluster]:
    """Return the clusters of the page CLUSTERS by name, with their settings from a dump of the configuration."""
    settings = {
        entry["cluster"]["name"]: entry["cluster"]
        for kind in ("static_clusters", "dynamic_active_clusters")
        for entry in configured.get(kind) or ()
        if "name" in entry.get("cluster", {})
    }
    return {
        entry["name"]: _parse_cluster(entry, settings.get(entry["name"], {}))
        for entry in statuses.get("cluster_statuses") or ()
    }


def _parse_cluster(status: Document, settings: Document) -> EnvoyCluster:
    return EnvoyCluster(
        str(status["name"]),
        endpoints=tuple(_parse_endpoint(host) for host in status.get("host_statuses") or ()),
        max_connections=get_limit(status, "max_connections") or get_limit(settings, "max_connections"),
        connect_timeout_s=float(str(settings.get("connect_timeout", "5s")).removesuffix("s")),
    )


def get_limit(status: Document, key: str) -> int:
    """Return a limit of a cluster on the page CLUSTERS, or 0. This page includes defaults and runtime overrides."""
    thresholds: Any = (status.get("circuit_breakers") or {}).get("thresholds") or ({},)
    return int(thresholds[0].get(key) or 0)


def _parse_endpoint(host: Document) -> tuple[str, int, str]:
    at = (host.get("address") or {}).get("socket_address") or {}
    health = dict(host.get("health_status") or {})
    state = health.pop("eds_health_status", "HEALTHY")
    reasons = [] if state in ("HEALTHY", "UNKNOWN") else [str(state).lower()]
    reasons += [name for name, value in health.items() if value is True]
    return str(at.get("address", "")), int(at.get("port_value", 0)), ", ".join(reasons)


def _get_address(listener: Document) -> tuple[str, int] | None:
    active = (listener.get("active_state") or {}).get("listener") or {}
    at = (active.get("address") or {}).get("socket_address") or {}
    return (str(at["address"]), int(at["port_value"])) if "port_value" in at else None


OUT_OF_MEMORY = "downstream_cx_overload_reject"
_LIMITS = {
    "upstream_cx_overflow": ("max_connections", "MaxConnections"),
    "upstream_rq_pending_overflow": ("max_pending_requests", "MaxPendingRequests"),
}
"""For each counter of a cluster, the name of its limit in Envoy and in Consul."""

REFUSAL_STATS = f"/stats?format=json&usedonly&filter={'%7C'.join((*_LIMITS, OUT_OF_MEMORY))}"


def describe_refusals(counters: Mapping[str, int], clusters: Document) -> Iterator[str]:
    """Yield a text for each limit that was reached. ``clusters`` is the admin page with the current limits."""
    for status in clusters.get("cluster_statuses") or ():
        for counter, (key, setting) in _LIMITS.items():
            if count := counters.get(f"cluster.{status['name']}.{counter}"):
                limit = f"{setting}, which is {get_limit(status, key):,}"
                yield f"refused {count:,} connections to {_describe_cluster(status['name'])} at its limit {limit}"
    if count := sum(value for name, value in counters.items() if name.endswith(OUT_OF_MEMORY)):
        yield f"refused {count:,} connections because Envoy used half of its memory limit"


def _describe_cluster(name: str) -> str:
    match name.split("."):
        case [datacenter, "internal", _, _]:
            return f"datacenter {datacenter}"
        case [*_, service, _, _, "internal", _, _]:
            return f"service {service}"
        case _:
            return name
