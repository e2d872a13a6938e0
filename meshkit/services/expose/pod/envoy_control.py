"""Write the files that Envoy watches, and read its admin interface."""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlencode

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod import envoy_lines, envoy_telemetry, filter_chains
from meshkit.services.expose.pod.envoy_clusters import create_clusters
from meshkit.services.expose.pod.envoy_http import RUNTIME, create_jwt_filter
from meshkit.services.expose.pod.envoy_listeners import create_alive_listener, create_listeners, list_removed
from meshkit.services.expose.pod.envoy_parts import TLS, create_address, create_extension, create_source, encode, typed
from meshkit.services.expose.pod.envoy_routes import (
    create_destination_routes,
    create_overflow_routes,
    create_source_routes,
)
from meshkit.services.expose.pod.peer_routing import Routings
from meshkit.services.expose.pod.proxy_names import ADMIN_PORT, DEFAULT_LIMITS, MEMORY_VARIABLE, PROXY
from meshkit.services.expose.pod.proxy_view import Json, View

OPTIONS = (*envoy_lines.LOG_OPTIONS, "--drain-strategy", "immediate", "--drain-time-s", "0")
"""Without a drain time, Envoy keeps no old listeners. ``ChainKeeper`` protects the open connections instead."""

LOAD_S = 1.0
LOAD_POLL_S = 0.05
"""How long new files wait until Envoy has loaded the last ones, and how often the agent asks."""

ADMIN_S = 3.0
MAX_PAGE_BYTES = 256 << 20
"""The limits for a page of the admin interface. The statistics grow with the number of ports."""

SWEEP_S = 3.0
"""The time between two searches for unused chains."""

WARMING = "listener_manager.total_listeners_warming"

HEAP_SHARE = 0.5
"""The share of the memory limit at which Envoy refuses new work. Open connections and the kernel need the rest."""

RARE_WATCHDOG = {"miss_timeout": "60s", "megamiss_timeout": "120s"}
BOOTSTRAP = {
    "node": {"id": PROXY, "cluster": PROXY},
    "admin": {"address": create_address("127.0.0.1", ADMIN_PORT)},
    "dynamic_resources": {"cds_config": create_source("clusters"), "lds_config": create_source("listeners")},
    # Loading a file takes a multiple of its size for a moment. Envoy would never give that memory back.
    "memory_allocator_manager": {"bytes_to_release": 1 << 20, "memory_release_interval": "1s"},
    # The watchdogs only count stalls. By default, they wake up Envoy's threads 30 times a second.
    "watchdogs": {"main_thread_watchdog": RARE_WATCHDOG, "worker_watchdog": RARE_WATCHDOG},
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
        self._awaited: Mapping[str, str] = {}
        self._chains = filter_chains.ChainKeeper(_read_listeners())
        self._sweep_at = 0.0

    def create(self) -> None:
        """Write the files without which Envoy can't start."""
        memory_bytes = int(os.environ.get(MEMORY_VARIABLE, DEFAULT_LIMITS["memory_bytes"]))
        bootstrap = BOOTSTRAP | {
            "overload_manager": _create_overload_manager(memory_bytes),
            "static_resources": {"listeners": [create_alive_listener()]},
        }
        Path("bootstrap.json").write_text(json.dumps(bootstrap), encoding="ascii")
        if not Path(envoy_lines.LOG).exists():
            os.mkfifo(envoy_lines.LOG)
        self._write("runtime", [envoy_telemetry.create_runtime(View())])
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
        self._write("runtime", [envoy_telemetry.create_runtime(view)])
        self._write("jwt", [create_jwt_filter(view)])
        self._write("clusters", create_clusters(view))
        self._write("overflow", [create_overflow_routes(view, routings)])
        self._write("source", [create_source_routes(view, routings)])
        self._write("destination", [create_destination_routes(view)])
        self._write("listeners", self._chains.add_replaced(create_listeners(view), list_removed(view)))

    def wait_until_loaded(self) -> None:
        """Give Envoy time for the written files. Otherwise, it could read the next routes before their clusters."""
        deadline = time.monotonic() + LOAD_S
        with suppress(RequestError):  # the status page reports an Envoy that doesn't respond
            while self._awaited != self._versions and find_unapplied(self._versions) and time.monotonic() < deadline:
                time.sleep(LOAD_POLL_S)
        self._awaited = self.get_versions()

    def has_unused_chains(self) -> bool:
        """Return whether an update would free replaced chains. Ask Envoy if that is due."""
        if self._chains.replaced and time.monotonic() >= self._sweep_at:
            with suppress(RequestError):
                self._chains.add_reading(self._read_chains())
            self._sweep_at = time.monotonic() + SWEEP_S
        return bool(self._chains.unused)

    def get_versions(self) -> Mapping[str, str]:
        """Return the version of each written file."""
        return dict(self._versions)

    def _read_chains(self) -> Mapping[str, int]:
        """Return the chains' gauges. While older listeners accept connections, each chain in Envoy counts as used.

        Envoy has no gauge for a chain that it has rejected. Such a chain must go, or it would block its listener.
        """
        is_loaded = "listeners" not in find_unapplied(self._versions)
        gauges = read_stats(f"{filter_chains.PATTERN}|{WARMING}", "Gauges", with_unused=True)
        return gauges if is_loaded and not gauges.get(WARMING) else dict.fromkeys(gauges, 1)

    def _write(self, name: str, resources: Iterable[Json]) -> None:
        text = encode(list(resources))
        version = hashlib.sha256(text.encode()).hexdigest()[:16]
        if version != self._versions.get(name):
            new = Path(f"{name}.new")  # Envoy notices only a rename
            new.write_text(f'{{"version_info": "{version}", "resources": {text}}}', encoding="ascii")
            new.replace(f"{name}.json")
            self._versions[name] = version


def _read_listeners() -> list[Json]:
    """Return the listeners that an earlier agent in this pod has written."""
    path = Path("listeners.json")
    found: list[Json] = json.loads(path.read_text(encoding="ascii"))["resources"] if path.exists() else []
    return found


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


def request_admin(path: str, method: str = "GET", *, timeout_s: float = ADMIN_S) -> bytes:
    """Return a page of Envoy's admin interface. Raise RequestError if Envoy doesn't respond."""
    url = f"http://127.0.0.1:{ADMIN_PORT}{path}"
    return pod_http.request(url, method, timeout_s=timeout_s, limit=MAX_PAGE_BYTES).body


def read_stats(pattern: str, kind: str, *, with_unused: bool = False) -> Json:
    """Return the values whose names match a pattern. ``kind`` is Counters, Gauges, TextReadouts or All."""
    query = urlencode({"format": "json", "filter": pattern, "type": kind})
    page = request_admin(f"/stats?{query}" if with_unused else f"/stats?usedonly&{query}")
    return {each["name"]: each["value"] for each in json.loads(page)["stats"] if "name" in each}
