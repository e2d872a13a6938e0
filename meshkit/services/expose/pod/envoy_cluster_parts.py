"""Create the parts that the clusters for other proxies and for applications share."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from meshkit.services.expose.pod.envoy_parts import (
    BUFFER,
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    RECEIVE_BUFFER,
    TYPES,
    UNLIMITED,
    UNSENT_LIMIT,
    create_address,
)
from meshkit.services.expose.pod.view import Address, Json

NO_LIMITS = dict.fromkeys(("max_connections", "max_pending_requests", "max_requests", "max_retries"), UNLIMITED)
KEEPALIVE = {
    "tcp_keepalive": {
        "keepalive_time": KEEPALIVE_IDLE_S,
        "keepalive_interval": KEEPALIVE_INTERVAL_S,
        "keepalive_probes": KEEPALIVE_PROBES,
    }
}
"""Notices a gateway or an application whose node is lost, and keeps idle connections in the nodes' NAT tables."""

SOCKET_OPTIONS = {
    "upstream_connection_options": KEEPALIVE,
    "upstream_bind_config": {"socket_options": [UNSENT_LIMIT, RECEIVE_BUFFER]},
}


@dataclass(frozen=True)
class Attempts:
    """How often a proxy tries to connect, and the longest pause between two attempts of an HTTP request."""

    number: int
    pause_s: float = 0.025


USUAL_ATTEMPTS = Attempts(2)


def create_cluster(name: str, endpoints: Iterable[Address]) -> Json:
    """Return a cluster without limits."""
    return {
        "@type": f"{TYPES}config.cluster.v3.Cluster",
        "name": name,
        "connect_timeout": "5s",
        "circuit_breakers": {"thresholds": [NO_LIMITS]},
        "load_assignment": {"cluster_name": name, "endpoints": [create_hosts(endpoints)]},
        **SOCKET_OPTIONS,
        **BUFFER,
    }


def create_hosts(endpoints: Iterable[Address]) -> Json:
    """Return a group of a cluster's endpoints."""
    return {"lb_endpoints": [{"endpoint": {"address": create_address(*each)}} for each in endpoints]}
