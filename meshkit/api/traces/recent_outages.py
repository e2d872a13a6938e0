"""Add to a trace the outages that scheduled probes have recorded on its path in the last day."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ForbiddenError
from meshkit.base.model.exposure import Exposure
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader, recorded_outages
from meshkit.probes.evaluation.connection_layers import LAYERS, NETWORK
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import AVOIDED_PODS, Episode, Records
from meshkit.probes.outages.target_addresses import get_namespace, is_service
from meshkit.probes.plain.plain_settings import SCHEDULE_NAMESPACE

PERIOD_S = 86_400.0
MAX_OUTAGES = 3
TIMEOUT_S = 5.0


Pairs = Collection[tuple[str, str]]
IsOnPath = Callable[[Episode], bool]


def add_for_mesh(context: Context, found: Diagnosis, pairs: Pairs, service: str) -> Diagnosis:
    """Add the outages of the layers and of a service, between these sources and destinations."""

    def is_for_service(episode: Episode) -> bool:
        series = episode.series
        return (series.source, series.destination) in pairs and series.service == service

    return _add_with_layers(context, found, pairs, is_for_service)


def add_for_exposure(context: Context, found: Diagnosis, pairs: Pairs, exposure: Exposure) -> Diagnosis:
    """Add the outages of the layers, of an exposure's real requests and pods, and of the probes of its address."""
    sources = {source for source, _ in pairs}

    def is_for_service(episode: Episode) -> bool:
        series = episode.series
        if series.source not in sources and series.probe != AVOIDED_PODS:
            return False
        if episode.is_from_proxies:
            return series.service == exposure.full_name
        callers = [exposure.get_origin(each).namespace for each in exposure.callers if each.datacenter == series.source]
        return is_service(episode.host, exposure.hostname, callers)

    return _add_with_layers(context, found, pairs, is_for_service)


def _add_with_layers(context: Context, found: Diagnosis, pairs: Pairs, is_for_service: IsOnPath) -> Diagnosis:
    def is_on_path(episode: Episode) -> bool:
        series = episode.series
        return (series.source, series.destination) in pairs if series.probe in LAYERS else is_for_service(episode)

    clusters = [dc for dc in context.clusters if any(dc.name in pair for pair in pairs)]
    records, unread = _read(context, clusters)
    lines = _list_newest(_describe(records, is_on_path, has_mesh=True))
    return replace(found, unavailable=found.unavailable + unread, recent_outages=lines)


def add_for_address(session: AnySession, found: Diagnosis, source: str, address: tuple[str, int]) -> Diagnosis:
    """Add the outages of the traced address and Services, and of the network between their clusters.

    ``source`` is a context. Only schedules in the default namespaces count.
    """
    services = {(each.name, each.namespace, each.port) for each in found.services}
    contexts = {source, *(each.context for each in found.services)}
    namespaces = (SCHEDULE_NAMESPACE, DEFAULT_NAMESPACE)
    groups = [[PlainCluster(each, each, namespace) for each in sorted(contexts)] for namespace in namespaces]
    starts: dict[str, float] = {}
    for namespace, (records, unread) in zip(namespaces, call_each(partial(_read, session), groups), strict=True):
        found = replace(found, unavailable=tuple(dict(found.unavailable + unread).items()))
        names = contexts | {each.series.source for each in records.episodes}
        is_on_path = partial(_is_for_address, address=address, services=services, clusters=names)
        starts |= _describe(records, is_on_path, has_mesh=namespace == DEFAULT_NAMESPACE)
    return replace(found, recent_outages=_list_newest(starts))


def _is_for_address(
    episode: Episode, address: tuple[str, int], services: Collection[tuple[str, str, int]], clusters: Collection[str]
) -> bool:
    if episode.series.probe in LAYERS:
        return episode.series.probe == NETWORK and episode.series.destination in clusters
    host, port = address
    is_same = episode.host.rstrip(".") == host.rstrip(".") and episode.port in (0, port)
    return is_same or (episode.host.partition(".")[0], get_namespace(episode.host), episode.port) in services


def _read(session: AnySession, clusters: Sequence[Cluster]) -> tuple[Records, tuple[tuple[str, str], ...]]:
    """Return the records of the clusters with a schedule, and why some of them are missing.

    Many users of traces may not read schedules, so a forbidden schedule counts as none.
    """

    def read(cluster: Cluster) -> Records:
        ask = partial(agent_reader.read_page, session, cluster)
        return recorded_outages.ask_for_records(cluster, ask, since=time.time() - PERIOD_S).records

    lookups = {each.name: partial(agent_reader.read_schedule_map, session, each) for each in clusters}
    config_maps, failed = call_all(lookups, TIMEOUT_S)
    scheduled = [each for each in clusters if config_maps.get(each.name)]
    found, errors = call_all({each.name: partial(read, each) for each in scheduled}, TIMEOUT_S)
    errors |= {name: error for name, error in failed.items() if not isinstance(error, ForbiddenError)}
    unread = tuple((f"recent outages in {name}", error.text) for name, error in errors.items())
    return Records.join(list(found.values())), unread


def _describe(records: Records, is_on_path: IsOnPath, *, has_mesh: bool) -> dict[str, float]:
    """Return the line and the start of each outage on a path."""
    now = time.time()
    outages = [each for each in find_outages(records, now - PERIOD_S) if any(map(is_on_path, each.all_episodes))]
    return {outage_texts.describe(each, now, has_mesh=has_mesh): each.began for each in outages}


def _list_newest(starts: Mapping[str, float]) -> tuple[str, ...]:
    lines = sorted(starts, key=lambda each: starts[each], reverse=True)[:MAX_OUTAGES]
    if len(starts) > MAX_OUTAGES:
        lines.append(f"{len(starts) - MAX_OUTAGES} more in the last day, which meshkit probe results lists")
    return tuple(lines)
