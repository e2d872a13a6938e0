"""Describe the connections that a mesh gateway has refused, from its Envoy's counters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.mesh.consul.envoy import Document, get_limit

OUT_OF_MEMORY = "downstream_cx_overload_reject"
_LIMITS = {
    "upstream_cx_overflow": ("max_connections", "MaxConnections"),
    "upstream_rq_pending_overflow": ("max_pending_requests", "MaxPendingRequests"),
}
"""For each counter of a cluster, the name of its limit in Envoy and in Consul."""

STATS = f"/stats?format=json&usedonly&filter={'%7C'.join((*_LIMITS, OUT_OF_MEMORY))}"


def describe(counters: Mapping[str, int], clusters: Document) -> Iterator[str]:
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
