"""Add to a trace the outages that scheduled probes have recorded on its path in the last day."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ForbiddenError
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.clusters.cluster import Cluster, PlainCluster
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader, outage_records
from meshkit.probes.evaluation.layers import LAYERS, NETWORK
from meshkit.probes.outages import texts
from meshkit.probes.outages.addresses import get_namespace
from meshkit.probes.outages.grouping import find_outages
from meshkit.probes.outages.records import Episode, Records
from meshkit.probes.plain.settings import SCHEDULE_NAMESPACE

PERIOD_S = 86_400.0
MAX_OUTAGES = 3
TIMEOUT_S = 5.0


def add_for_mesh(context: Context, found: Diagnosis, pairs: Collection[tuple[str, str]], service: str) -> Diagnosis:
    """Add the outages of the layers and of a service, between these sources and destinations."""

    def is_on_path(episode: Episode) -> bool:
        series = episode.series
        return (series.source, series.destination) in pairs and (series.probe in LAYERS or series.service == service)

    clusters = [dc for dc in context.clusters if any(dc.name in pair for pair in pairs)]
    records, unread = _read(context, clusters)
    return _add(replace(found, unavailable=found.unavailable + unread), records, is_on_path, has_mesh=True)


def add_for_address(session: AnySession, found: Diagnosis, source: str, address: tuple[str, int]) -> Diagnosis:
    """Add the outages of the traced address and Services, and of the network between their clusters.

    ``source`` is a context. Only schedules in the default namespaces count.
    """
    services = {(each.name, each.namespace, each.port) for each in found.services}
    contexts = {source, *(each.context for each in found.services)}
    namespaces = (SCHEDULE_NAMESPACE, DEFAULT_NAMESPACE)
    groups = [[PlainCluster(each, each, namespace) for each in sorted(contexts)] for namespace in namespaces]
    for namespace, (records, unread) in zip(namespaces, call_each(partial(_read, session), groups), strict=True):
        found = replace(found, unavailable=tuple(dict(found.unavailable + unread).items()))
        names = contexts | {each.series.source for each in records.episodes}
        is_on_path = partial(_is_for_address, address=address, services=services, clusters=names)
        found = _add(found, records, is_on_path, has_mesh=namespace == DEFAULT_NAMESPACE)
    return found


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
        return outage_records.ask_agent(cluster, ask, since=time.time() - PERIOD_S).records

    lookups = {each.name: partial(agent_reader.read_schedule_map, session, each) for each in clusters}
    config_maps, failed = call_all(lookups, TIMEOUT_S)
    scheduled = [each for each in clusters if config_maps.get(each.name)]
    found, errors = call_all({each.name: partial(read, each) for each in scheduled}, TIMEOUT_S)
    errors |= {name: error for name, error in failed.items() if not isinstance(error, ForbiddenError)}
    unread = tuple((f"recent outages in {name}", error.text) for name, error in errors.items())
    return Records.join(list(found.values())), unread


def _add(found: Diagnosis, records: Records, is_on_path: Callable[[Episode], bool], *, has_mesh: bool) -> Diagnosis:
    now = time.time()
    outages = [each for each in find_outages(records, now - PERIOD_S) if any(map(is_on_path, each.all_episodes))]
    lines = [texts.describe(each, now, has_mesh=has_mesh) for each in reversed(outages[-MAX_OUTAGES:])]
    if len(outages) > MAX_OUTAGES:
        lines.append(f"{len(outages) - MAX_OUTAGES} more in the last day, which meshkit probe results lists")
    return replace(found, recent_outages=(*found.recent_outages, *lines))
