"""Parse JSON responses of Envoy's admin interface.

An Envoy that is starting has no listeners, and one without a configuration has no clusters. See
https://www.envoyproxy.io/docs/envoy/v1.36.4/operations/admin.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

from meshkit.mesh.consul.envoy_listeners import parse_duration, parse_listeners
from meshkit.mesh.consul.envoy_proxy import EnvoyCluster, Proxy, ProxyCertificate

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

Document = Mapping[str, Any]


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
    thresholds: Any = (settings.get("circuit_breakers") or {}).get("thresholds") or ({},)
    return EnvoyCluster(
        str(status["name"]),
        endpoints=tuple(_parse_endpoint(host) for host in status.get("host_statuses") or ()),
        max_connections=get_limit(status, "max_connections") or int(thresholds[0].get("max_connections") or 0),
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
