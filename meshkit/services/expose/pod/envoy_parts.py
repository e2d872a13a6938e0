"""Create the parts that several of Envoy's resources share: extensions, TLS and plain clusters.

Resources are the JSON form of Envoy's v3 API. The buffers are small, because each paused reader fills them. A plain
cluster has no limits, so that only the limits of the user's settings refuse work.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.services.expose.pod.proxy_view import Address, Json
from meshkit.services.expose.pod.relay.relay_contract import (
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    RECEIVE_BYTES,
    UNSENT_BYTES,
)

TYPES = "type.googleapis.com/envoy."
TLS = "transport_sockets.tls.v3"
BUFFER = {"per_connection_buffer_limit_bytes": 64 << 10}
"""With Envoy's default of 1 MiB, 300 paused downloads take over 400 MiB."""

UNSENT_LIMIT = {"level": 6, "name": 25, "int_value": UNSENT_BYTES}
RECEIVE_BUFFER = {"level": 1, "name": 8, "int_value": RECEIVE_BYTES}
"""Linux's TCP_NOTSENT_LOWAT and SO_RCVBUF."""

UNLIMITED = 1_000_000


def encode(resources: Sequence[Any]) -> str:
    """Return JSON without spaces. Envoy parses a whole file after each change, which can have megabytes."""
    return json.dumps(resources, separators=(",", ":"), check_circular=False)


def typed(kind: str, /, **fields: Any) -> Json:
    """Return the settings of an extension."""
    return {"@type": f"{TYPES}extensions.{kind}", **fields}


def create_extension(name: str, kind: str, /, **fields: Any) -> Json:
    """Return a named extension, such as a filter."""
    return {"name": name, "typed_config": typed(kind, **fields)}


def create_address(host: str, port: int) -> Json:
    """Return a TCP address."""
    return {"socket_address": {"address": host, "port_value": port}}


def create_pipe(path: str) -> Json:
    """Return the address of a Unix socket in Envoy's working directory."""
    return {"pipe": {"path": path}}


def create_header(name: str, value: str) -> Json:
    """Return a header that replaces other headers with its name."""
    return {"header": {"key": name, "value": value}, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}


def create_replacement(name: str, value: str) -> Json:
    """Return a header that is set only if another one has its name."""
    return create_header(name, value) | {"append_action": "OVERWRITE_IF_EXISTS"}


def create_state(key: str, value: str, **more: Any) -> Json:
    """Return a value for a filter that sets filter state. ``value`` is a format string."""
    return {"object_key": key, "format_string": {"text_format_source": {"inline_string": value}}, **more}


def create_source(name: str) -> Json:
    """Return a file in Envoy's working directory as a source. Use few, because each takes an inotify instance."""
    return {"path_config_source": {"path": f"./{name}.json"}}


def create_tls(peers: Sequence[Json], *, is_local: bool = False) -> Json:
    """Return TLS settings with this proxy's certificate. One of ``peers`` must match the other side's SPIFFE ID.

    ``is_local`` is for a proxy's connections to itself on loopback, which accept an expired certificate.
    """
    if not peers:
        raise ValueError("without names, Envoy would accept every certificate of the mesh")
    names = [{"san_type": "URI", "matcher": peer} for peer in peers]
    return {
        "tls_params": {"tls_minimum_protocol_version": "TLSv1_3", "tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificate_sds_secret_configs": [{"name": "leaf", "sds_config": create_source("leaf")}],
        "combined_validation_context": {
            "default_validation_context": {
                "match_typed_subject_alt_names": names,
                "allow_expired_certificate": is_local,
            },
            "validation_context_sds_secret_config": {"name": "roots", "sds_config": create_source("roots")},
        },
    }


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
