"""Write the files that Envoy watches, and read its admin interface."""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterable, Mapping
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

from meshkit.expose.pod import endings
from meshkit.expose.pod.envoy_clusters import create_clusters
from meshkit.expose.pod.envoy_http import RUNTIME
from meshkit.expose.pod.envoy_listeners import create_listeners
from meshkit.expose.pod.envoy_parts import (
    TLS,
    create_address,
    create_extension,
    create_source,
    typed,
)
from meshkit.expose.pod.envoy_routes import (
    create_destination_routes,
    create_overflow_routes,
    create_source_routes,
)
from meshkit.expose.pod.names import (
    ADMIN_PORT,
    DEFAULT_LIMITS,
    MEMORY_VARIABLE,
    PROXY,
)
from meshkit.expose.pod.routing import Routings
from meshkit.expose.pod.view import Json, View

OPTIONS = (*endings.LOG_OPTIONS, "--drain-strategy", "immediate")
DRAIN_S = 365 * 86400
"""The time after which a changed filter chain closes its open connections. Until then, Envoy keeps the old listener."""
SHARED_DRAIN_S = 86400
"""The drain time of shared proxies. Teams change their large listeners so often that a year's copies wouldn't fit."""

HEAP_SHARE = 0.5
"""The share of the memory limit at which Envoy refuses new work. Open connections and the kernel need the rest."""

BOOTSTRAP = {
    "node": {"id": PROXY, "cluster": PROXY},
    "admin": {"address": create_address("127.0.0.1", ADMIN_PORT)},
    "dynamic_resources": {"cds_config": create_source("clusters"), "lds_config": create_source("listeners")},
    "bootstrap_extensions": [
        create_extension("internal", "bootstrap.internal_listener.v3.InternalListener", buffer_size_kb=64)
    ],
    "stats_config": {"use_all_default_tags": False},
    **RUNTIME,
}
VERSIONS = {
    "clusters": "cluster_manager.cds",
    "listeners": "listener_manager.lds",
    "source": "http.source.rds.source",
    "overflow": "http.overflow.rds.overflow",
    "destination": "http.destination.rds.destination",
}
"""The prefix of the statistic with each file's version."""


class Files:
    """Envoy's files in the working directory, which is in memory."""

    def __init__(self) -> None:
        self._versions: dict[str, str] = {}

    def create(self) -> None:
        """Write the files without which Envoy can't start."""
        memory_bytes = int(os.environ.get(MEMORY_VARIABLE, DEFAULT_LIMITS["memory_bytes"]))
        bootstrap = BOOTSTRAP | {"overload_manager": _create_overload_manager(memory_bytes)}
        Path("bootstrap.json").write_text(json.dumps(bootstrap), encoding="ascii")
        if not Path(endings.LOG).exists():
            os.mkfifo(endings.LOG)
        self._write("clusters", [])
        self._write("listeners", [])

    def update(self, view: View, routings: Routings) -> None:
        """Replace the files that have changed. Write each resource before those that refer to it."""
        leaf = {
            "certificate_chain": {"inline_string": view.leaf["CertPEM"]},
            "private_key": {"inline_string": view.leaf["PrivateKeyPEM"]},
        }
        roots = {"trusted_ca": {"inline_string": view.roots}}
        self._write("roots", [typed(f"{TLS}.Secret", name="roots", validation_context=roots)])
        self._write("leaf", [typed(f"{TLS}.Secret", name="leaf", tls_certificate=leaf)])
        self._write("clusters", create_clusters(view, routings))
        self._write("overflow", [create_overflow_routes(view, routings)])
        self._write("source", [create_source_routes(view, routings)])
        self._write("destination", [create_destination_routes(view)])
        self._write("listeners", create_listeners(view, routings))

    def get_versions(self) -> Mapping[str, str]:
        """Return the version of each written file."""
        return dict(self._versions)

    def _write(self, name: str, resources: Iterable[Json]) -> None:
        text = json.dumps(list(resources))
        version = hashlib.sha256(text.encode()).hexdigest()[:16]
        if version != self._versions.get(name):
            new = Path(f"{name}.new")  # Envoy notices only a rename
            new.write_text(f'{{"version_info": "{version}", "resources": {text}}}', encoding="ascii")
            new.replace(f"{name}.json")
            self._versions[name] = version


def find_unapplied(versions: Mapping[str, str]) -> list[str]:
    """Return the files whose version Envoy has not loaded yet, or has rejected."""
    found = read_stats("version_text", "TextReadouts")
    return [name for name, prefix in VERSIONS.items() if found.get(f"{prefix}.version_text", "") != versions.get(name)]


def _create_overload_manager(memory_bytes: int) -> Json:
    """Return settings that refuse new work before memory runs out. Then they reset the largest HTTP/2 streams."""
    name = "envoy.resource_monitors.fixed_heap"
    heap = create_extension(name, "resource_monitors.fixed_heap.v3.FixedHeapConfig", max_heap_size_bytes=memory_bytes)
    refusal = {"name": name, "threshold": {"value": HEAP_SHARE}}
    reset = {"name": name, "scaled": {"scaling_threshold": HEAP_SHARE + 0.1, "saturation_threshold": HEAP_SHARE + 0.25}}
    triggers = {
        "shrink_heap": refusal,
        "reject_incoming_connections": refusal,
        "stop_accepting_requests": refusal,
        "reset_high_memory_stream": reset,
    }
    return {
        "refresh_interval": "0.1s",
        "resource_monitors": [heap],
        "actions": [{"name": f"envoy.overload_actions.{key}", "triggers": [each]} for key, each in triggers.items()],
        "buffer_factory_config": {"minimum_account_to_track_power_of_two": 18},
    }


def request_admin(path: str, method: str = "GET") -> bytes:
    """Return a page of Envoy's admin interface. Raise OSError or HTTPException if Envoy doesn't respond."""
    with closing(HTTPConnection("127.0.0.1", ADMIN_PORT, timeout=3)) as connection:
        connection.request(method, path)
        return connection.getresponse().read()


def read_stats(pattern: str, kind: str) -> Json:
    """Return the Counters, Gauges or TextReadouts whose names match a pattern."""
    page = request_admin("/stats?usedonly&" + urlencode({"format": "json", "filter": pattern, "type": kind}))
    return {each["name"]: each["value"] for each in json.loads(page)["stats"]}
