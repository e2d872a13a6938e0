"""Relate the config entries of a path to what its Envoys do: their differences, and the timeouts that they set.

Each datacenter has its own copy of the entries, so a stopped replication shows as a difference between the ends.

An Envoy's counters show which timeout expired during the tagged request, and its configuration has the value. But it
doesn't say where the value comes from. The origin is the setting with the highest precedence that has this value.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.mesh import request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.sidecar_evidence import ConsulView, Entries, Evidence, PathEnd
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.config_entries import ANY, INTENTIONS, PROXY_DEFAULTS, RESOLVER, SERVICE_DEFAULTS
from meshkit.mesh.consul.envoy_admin import ROUTE_IDLE_TIMEOUT, ROUTE_TIMEOUT, Proxy

Document = Mapping[str, Any]
MESH = "mesh"
ROUTER = "service-router"
SPLITTER = "service-splitter"
KINDS = (PROXY_DEFAULTS, MESH, SERVICE_DEFAULTS, RESOLVER, ROUTER, SPLITTER, INTENTIONS)
CONNECT_TIMEOUT = "connect timeout"

IGNORED_FIELDS = frozenset({"CreateIndex", "ModifyIndex", "Hash", "Meta"})
"""Fields that don't affect requests. The indexes differ between datacenters even after replication."""

UNITS_S = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1.0, "m": 60.0, "h": 3600.0}
LOCAL_KEYS = {
    CONNECT_TIMEOUT: ("local_connect_timeout_ms", "LocalConnectTimeoutMs"),
    ROUTE_TIMEOUT: ("local_request_timeout_ms", "LocalRequestTimeoutMs"),
    ROUTE_IDLE_TIMEOUT: ("local_idle_timeout_ms", "LocalIdleTimeoutMs"),
}
"""The timeouts between a sidecar and its service, with their keys in a proxy's Config and in service-defaults."""


@dataclass(frozen=True)
class Setting:
    """A timeout in a config entry, or in a registration if ``kind`` is empty."""

    key: str
    kind: str
    name: str
    seconds: float

    def __str__(self) -> str:
        return f"{self.key} in {self.kind or 'the registration of'} {self.name}"


def select_entries(kinds: Mapping[str, Iterable[Document]], source: str, destinations: Collection[str]) -> Entries:
    """Return the entries that affect requests from a service to other services."""
    names = {PROXY_DEFAULTS: {"global"}, MESH: {MESH}, SERVICE_DEFAULTS: {source, *destinations}}
    names[INTENTIONS] = {ANY, *destinations}
    selected: dict[str, dict[str, Any]] = {}
    for kind, entries in kinds.items():
        selected[kind] = {}
        for entry in entries:
            if entry.get("Name", MESH) in names.get(kind, destinations):
                name = MESH if kind == MESH else str(entry["Name"])
                selected[kind][name] = _select_fields(entry, source)
    return selected


def _select_fields(entry: Document, source: str) -> Document:
    fields = {key: value for key, value in entry.items() if key not in IGNORED_FIELDS}
    if "Sources" in fields:
        fields["Sources"] = [rule for rule in fields["Sources"] or () if rule.get("Name") in (source, ANY)]
    return fields


def list_differences(evidence: Evidence) -> Iterator[tuple[str, str, str]]:
    """Yield the kind, name and difference of each entry that differs between the path's datacenters.

    The difference names only fields, because their values can be secrets.
    """
    source = evidence.source
    destination = evidence.destination
    if not (source.consul and destination.consul and evidence.route.crosses):
        return
    for kind in KINDS:
        here = source.consul.entries.get(kind)
        there = destination.consul.entries.get(kind)
        if here is None or there is None:
            continue
        for name in sorted({*here, *there} & _list_common_names(evidence, source.consul, destination.consul)):
            if name not in here or name not in there:
                has, lacks = (source, destination) if name in here else (destination, source)
                yield kind, name, f"exists in {has.datacenter}, but not in {lacks.datacenter}"
            elif keys := [
                key for key in sorted({*here[name], *there[name]}) if here[name].get(key) != there[name].get(key)
            ]:
                yield (
                    kind,
                    name,
                    f"differs between {source.datacenter} and {destination.datacenter} in {', '.join(keys)}",
                )


def _list_common_names(evidence: Evidence, *views: ConsulView) -> set[str]:
    """Return the names of the entries that were read in both datacenters, whose discovery chains can differ."""
    first, second = ({target.service for target in view.chain.targets} if view.chain else set() for view in views)
    return {"global", MESH, ANY, evidence.route.source.service, evidence.route.destination.service} | (first & second)


def _has_all_entries(side: PathEnd) -> bool:
    """Return whether all kinds of config entries could be read."""
    return side.consul is not None and all(kind in side.consul.entries for kind in KINDS)


def _find_origin(evidence: Evidence, hop: Hop, timeout: str, seconds: float) -> Setting | None:
    """Return the setting with the highest precedence that gives an Envoy's timeout this value."""
    if hop == "source sidecar":
        found = _list_upstream_settings(evidence, timeout)
    elif hop == "destination sidecar":
        found = _list_local_settings(evidence.destination, evidence.route.destination.service, timeout)
    else:
        found = _list_gateway_settings(evidence, hop)
    return next((setting for setting in found if math.isclose(setting.seconds, seconds, rel_tol=1e-6)), None)


def _list_upstream_settings(evidence: Evidence, timeout: str) -> Iterator[Setting]:
    side = evidence.source
    route = evidence.route
    if timeout == CONNECT_TIMEOUT:
        upstream = sidecar_evidence.find_upstream(side, route)
        sidecar = sidecar_evidence.find_sidecar(side)
        if upstream and sidecar:
            yield from _read(
                fields=upstream.config, key="connect_timeout_ms", kind="", name=sidecar.id, parent="the upstream's "
            )
        config = _get_entry(side, SERVICE_DEFAULTS, route.source.service).get("UpstreamConfig") or {}
        overrides = [each for each in config.get("Overrides") or () if each.get("Name") == route.destination.service]
        for place, part in (*(("Overrides", each) for each in overrides), ("Defaults", config.get("Defaults"))):
            yield from _read(
                fields=part,
                key="ConnectTimeoutMs",
                kind=SERVICE_DEFAULTS,
                name=route.source.service,
                parent=f"UpstreamConfig.{place}.",
            )
    for name, router in _get_entries(side, ROUTER).items():
        for number, rule in enumerate(router.get("Routes") or ()):
            if key := {ROUTE_TIMEOUT: "RequestTimeout", ROUTE_IDLE_TIMEOUT: "IdleTimeout"}.get(timeout):
                yield from _read(
                    fields=rule.get("Destination"),
                    key=key,
                    kind=ROUTER,
                    name=name,
                    parent=f"Routes[{number}].Destination.",
                )
    for name, resolver in _get_entries(side, RESOLVER).items():
        if key := {ROUTE_TIMEOUT: "RequestTimeout", CONNECT_TIMEOUT: "ConnectTimeout"}.get(timeout):
            yield from _read(resolver, key, RESOLVER, name)


def _list_local_settings(side: PathEnd, service: str, timeout: str) -> Iterator[Setting]:
    if timeout not in LOCAL_KEYS:
        return
    key, field = LOCAL_KEYS[timeout]
    if sidecar := sidecar_evidence.find_sidecar(side):
        yield from _read(sidecar.config, key, "", sidecar.id)
    yield from _read(_get_entry(side, SERVICE_DEFAULTS, service), field, SERVICE_DEFAULTS, service)
    yield from _read(_get_entry(side, PROXY_DEFAULTS, "global").get("Config"), key, PROXY_DEFAULTS, "global")


def _list_gateway_settings(evidence: Evidence, hop: Hop) -> Iterator[Setting]:
    side = evidence.source if hop == "source gateway" else evidence.destination
    if hop == "destination gateway":
        for name, resolver in _get_entries(side, RESOLVER).items():
            yield from _read(resolver, "ConnectTimeout", RESOLVER, name)
    if side.consul:
        for gateway in side.consul.gateway_instances:
            yield from _read(gateway.config, "connect_timeout_ms", "", gateway.id)
    config = _get_entry(side, PROXY_DEFAULTS, "global").get("Config")
    yield from _read(config, "connect_timeout_ms", PROXY_DEFAULTS, "global")


def _get_entries(side: PathEnd, kind: str) -> Mapping[str, Document]:
    return side.consul.entries.get(kind, {}) if side.consul else {}


def _get_entry(side: PathEnd, kind: str, name: str) -> Document:
    return _get_entries(side, kind).get(name, {})


def _read(fields: Document | None, key: str, kind: str, name: str, parent: str = "") -> Iterator[Setting]:
    """Yield a field as a setting if it is set. Consul ignores the case of keys, and accepts numbers as text."""
    value = next((value for each, value in (fields or {}).items() if each.lower() == key.lower()), None)
    text = f"{value}ms" if key.lower().endswith("ms") else str(value)
    if parts := re.findall(r"(\d+(?:\.\d+)?)(ns|us|µs|ms|s|m|h)", text):
        yield Setting(parent + key, kind, name, sum(float(number) * UNITS_S[unit] for number, unit in parts))


CLUSTER_COUNTERS = {
    "upstream_rq_timeout": envoy_admin.ROUTE_TIMEOUT,
    "upstream_rq_per_try_timeout": envoy_admin.PER_TRY_TIMEOUT,
    "upstream_rq_max_duration_reached": envoy_admin.MAX_DURATION,
}
LISTENER_COUNTERS = {
    "downstream_rq_idle_timeout": envoy_admin.ROUTE_IDLE_TIMEOUT,
    "downstream_rq_timeout": envoy_admin.REQUEST_TIMEOUT,
    "downstream_rq_max_duration_reached": envoy_admin.MAX_DURATION,
    "idle_timeout": envoy_admin.TCP_IDLE_TIMEOUT,
}
DEFAULTS_S = envoy_admin.DEFAULTS_S | {CONNECT_TIMEOUT: 5.0}

EARLY_S = 0.05
"""The seconds by which a timer can seem to expire early, because it starts before the request is sent."""


@dataclass(frozen=True)
class Timeout:
    """An expired timeout of an Envoy. ``origin`` is None if no known config entry or registration sets it."""

    proxy: Proxy
    datacenter: str
    hop: Hop
    name: str
    seconds: float
    origin: Setting | None
    has_all_entries: bool

    def __str__(self) -> str:
        is_default = self.seconds == DEFAULTS_S.get(self.name)
        unknown = "an escape hatch or an Envoy extension" if self.has_all_entries else "an entry that could not be read"
        origin = self.origin or ("default" if is_default else unknown)
        return f"{self.name} of {format_seconds(self.seconds)}, set by {origin}"


def format_seconds(seconds: float) -> str:
    """Return a time such as ``20 ms`` or ``1.5 s``."""
    return f"{round(seconds, 2):g} s" if seconds >= 1 else f"{1000 * seconds:.0f} ms"


def list_request_timeouts(evidence: Evidence) -> Iterator[Timeout]:
    """Yield the timeouts that ended the request. Those that are longer than the request ended other requests."""
    request = evidence.request
    answering = sidecar_evidence.find_responder(evidence)
    if request is None or evidence.succeeded or request.ended == "timeout":
        return
    for proxy, side, hop in sidecar_evidence.list_path_envoys(evidence):
        listener = sidecar_evidence.find_listener(evidence, hop)
        if listener is None or (request.status and hop != answering):
            continue
        clusters = [f"cluster.{each.name}." for each in request_progress.find_target_clusters(proxy, evidence)]
        counters = {prefix + counter: name for prefix in clusters for counter, name in CLUSTER_COUNTERS.items()}
        counters |= {listener.prefix + counter: name for counter, name in LISTENER_COUNTERS.items()}
        for name in dict.fromkeys(name for counter, name in counters.items() if proxy.counters.get(counter)):
            if limits := [
                each for each in listener.list_limits(name, request.path) if each <= request.took_s + EARLY_S
            ]:
                origin = _find_origin(evidence, hop, name, max(limits))
                yield Timeout(
                    proxy,
                    side.datacenter,
                    hop,
                    name,
                    seconds=max(limits),
                    origin=origin,
                    has_all_entries=_has_all_entries(side),
                )


def list_connect_timeouts(evidence: Evidence) -> Iterator[Timeout]:
    """Yield a timeout for each Envoy that aborted a connection on the path."""
    for proxy, side, hop in sidecar_evidence.list_path_envoys(evidence):
        clusters = request_progress.find_target_clusters(proxy, evidence)
        expired = [each for each in clusters if proxy.growth(f"cluster.{each.name}.", "upstream_cx_connect_timeout")]
        if expired:
            seconds = min(cluster.connect_timeout_s for cluster in expired)
            origin = _find_origin(evidence, hop, CONNECT_TIMEOUT, seconds)
            yield Timeout(
                proxy,
                side.datacenter,
                hop,
                name=CONNECT_TIMEOUT,
                seconds=seconds,
                origin=origin,
                has_all_entries=_has_all_entries(side),
            )
