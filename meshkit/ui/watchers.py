"""Read all clusters repeatedly, and store the results in the ``World`` that the page shows.

Each cluster has its own threads, so that a slow cluster doesn't delay the others. A thread reads a list of parts, such
as the agent's results or the cluster's state, each at its own interval. After failures, it waits longer.

``ClusterWatcher`` reads the parts that need no federation. ``Watcher`` adds Consul and the traffic of exposures.
"""

from __future__ import annotations

import random
import threading
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain
from typing import Any, TypeVar
from urllib.parse import quote

from meshkit.api import traffic_queries
from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.model.federation_state import DatacenterState
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import MAX_CALLS, call_all
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.health import health_reader, path_results
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.common import consul_catalog
from meshkit.diagnosis.trace.common.consul_catalog import Instance
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import mesh_observation, user_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.drift import list_differences
from meshkit.probes.control import agent_config_maps, agent_reader, regions
from meshkit.probes.evaluation.connection_layers import LAYERS, MESH, NETWORK
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import Records, index_by_series
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Series
from meshkit.services.expose.requests.request_listing import RequestReport
from meshkit.ui.cluster_readers import (
    AccessTable,
    NodeReader,
    OutageReader,
    TrafficReader,
    add_new_exposures,
    read_access,
    read_exposures,
)
from meshkit.ui.event_history import Event, create_unread, parse_revision, parse_warning
from meshkit.ui.live_overview import MAX_DATACENTERS, choose_destinations
from meshkit.ui.world import DAY_S, History, World

FEW_CLUSTERS = 20
"""The maximum number of clusters for which data is read at the shortest intervals."""

IDLE_S = 300.0
"""Seconds without requests from a page after which reading pauses."""

MAX_RETRY_S = 30.0
GROUPING_S = 60.0
"""Maximum time to wait for the states of all clusters, which determine the groups."""

DETAILS_S = 10.0
"""The timeout for reading a single view's values from several clusters, in seconds."""

MAX_NAMED_PROBES = 20
"""The number of named probes whose last day is read from each agent."""

JITTER = 0.1

K = TypeVar("K")
Parts = Sequence[tuple[str, float, Callable[[], Any]]]
Store = Callable[[str, float, Callable[[], Any]], bool]
"""A function that reads and stores a part, and returns whether that worked."""


@dataclass(frozen=True)
class Intervals:
    """Seconds between two reads of the agents' last results, the clusters' state, the last day and the proxies."""

    results_s: float = 5.0
    state_s: float = 20.0
    history_s: float = 300.0
    traffic_s: float = 2.0

    @classmethod
    def choose(cls, clusters: int) -> Intervals:
        """Return the intervals for a number of clusters."""
        return (
            cls()
            if clusters <= FEW_CLUSTERS
            else cls(results_s=60.0, state_s=300.0, history_s=3600.0, traffic_s=max(5.0, clusters / 10))
        )


def get_wait_s(interval_s: float, failures: int) -> float:
    """Return the time until the next read, after a number of consecutive failures."""
    return min(interval_s * 2.0 ** min(failures, 10), max(interval_s, MAX_RETRY_S))


class ClusterWatcher:
    """Threads that keep the data in a ``World`` up to date, as far as it needs no federation."""

    def __init__(self, world: World, context: AnySession, intervals: Intervals | None = None) -> None:
        self._world = world
        self._context = context
        self._intervals = intervals or Intervals.choose(len(world.clusters))
        self._is_grouped = len(world.clusters) > MAX_DATACENTERS
        self._reading = threading.BoundedSemaphore(MAX_CALLS)
        self._pods: dict[str, str] = {}
        self._stopped = threading.Event()

    def start(self) -> None:
        """Start all threads."""
        every = self._intervals
        for dc in self._context.clusters:
            results = "results", every.results_s, partial(self._read_results, dc)
            history = "history", every.history_s, partial(self._read_history, dc)
            state = "state", every.state_s, partial(self._read_state, dc)
            latest: Parts = [
                results,
                ("releases", every.results_s, partial(health_reader.read_releases, self._context, dc)),
            ]
            # The history of groups depends on the clusters' state. Reading the state can take 10 s, which must not
            # delay the results.
            nodes = "nodes", 2 * every.results_s, NodeReader(self._context, dc, self._world.now, every.state_s).read
            outages = "outages", 2 * every.results_s, self._create_outage_reader(dc, DAY_S)
            threads: Sequence[Parts]
            if self._is_grouped:
                threads = (latest, [state, outages, history, nodes])
            else:
                targets = "targets", every.history_s, partial(self._read_targets, dc)
                threads = ([*latest, outages, history, targets], [state, nodes])
            for parts in (*threads, *self._list_more_threads(dc)):
                self._start_thread(dc.name, partial(self._world.read, dc.name), parts)

    def stop(self) -> None:
        """Stop all threads without waiting for them. Threads that wait for a cluster end with the process."""
        self._stopped.set()

    def read_events(self) -> tuple[Event, ...]:
        """Return the warnings and Helm revisions of all clusters that respond."""
        calls = {dc.name: partial(self._read_events, dc) for dc in self._context.clusters}
        found, errors = call_all(calls, DETAILS_S)
        now = self._world.now()
        missing = (
            create_unread(name, f"can't read the cluster's events: {error.text}", now)
            for name, error in errors.items()
            if not isinstance(error, UnreachableError)
        )
        return (*chain.from_iterable(found.values()), *missing)

    def read_path(self, source: str, destination: str, since_s: float) -> ProbeReport:
        """Return the results of one path in the last ``since_s`` seconds."""
        dc = self._context.get_cluster(source)
        windows = [w for w in self._read_windows(dc, since_s, to=destination) if w.series.probe in LAYERS]
        found = {name: self._world.clusters[name].region for name in (source, destination)}
        floors = regions.get_min_rtts({name: region for name, region in found.items() if region})
        now = self._world.now()
        records = {name: each.records for name, each in self._world.clusters.items()}
        if since_s > DAY_S:
            reads = {name: self._create_outage_reader(self._context.get_cluster(name), since_s) for name in found}
            records |= call_all(reads, DETAILS_S)[0]
        outages = find_outages(Records.join(list(records.values())), now - since_s)
        own = tuple(each for each in outages if (source, destination) in each.paths)
        return ProbeReport(self._world.federation.name, now - since_s, now, tuple(windows), floors=floors, outages=own)

    def _create_outage_reader(self, dc: Cluster, period_s: float) -> Callable[[], Records]:
        outages = OutageReader(self._context, dc, partial(self._ask_agent, dc), period_s)
        return lambda: outages.read(self._world.now(), with_estimates=not self._is_grouped)

    def _create_histories(self, dc: Cluster, windows: Mapping[K, Sequence[Summary]]) -> dict[K, History]:
        records = self._world.clusters[dc.name].records
        outages = index_by_series(find_outages(records, self._world.now() - DAY_S))
        return {key: History.create(found, outages.get(found[0].series, ())) for key, found in windows.items() if found}

    def _start_thread(self, name: str, store: Store, parts: Parts) -> None:
        threading.Thread(target=self._repeat, args=(store, parts), name=f"watch {name}", daemon=True).start()

    def _repeat(self, store: Store, parts: Parts) -> None:
        """Read parts of the data until ``stop`` is called. After failures, wait longer.

        Each part has a name, an interval and a function that reads it.
        """
        due = dict.fromkeys((part for part, *_ in parts), 0.0)
        failures = dict.fromkeys(due, 0)
        while not self._stopped.is_set():
            if self._world.now() - self._world.asked_at > IDLE_S:
                self._stopped.wait(0.5)
                continue
            for part, interval_s, work in parts:
                if due[part] > self._world.now() or self._stopped.is_set():
                    continue
                failures[part] = 0 if store(part, interval_s, work) else failures[part] + 1
                wait_s = get_wait_s(interval_s, failures[part])
                due[part] = self._world.now() + wait_s * random.uniform(1 - JITTER, 1 + JITTER)  # noqa: S311
            self._stopped.wait(max(0.05, min(due.values()) - self._world.now()))

    def _read_events(self, dc: Cluster) -> Sequence[Event]:
        kube = self._context.kube[dc.name]
        warnings = [parse_warning(dc.name, each) for each in kube.list("Event", dc.namespace, fields="type=Warning")]
        try:
            revisions = kube.list_metadata("Secret", dc.namespace, selector="owner=helm")
        except ForbiddenError:
            text = "can't read Helm's revisions, because you may not list Secrets"
            return [*warnings, create_unread(dc.name, text, self._world.now())]
        return warnings + [parse_revision(dc.name, each) for each in revisions]

    def _read_state(self, dc: Cluster) -> DatacenterState:
        if not self._world.clusters[dc.name].region:
            with suppress(MeshkitError):
                self._world.update(dc.name, region=regions.detect_region(self._context, dc))
        with self._reading:
            return self._observe(dc)

    def _observe(self, dc: Cluster) -> DatacenterState:
        return health_reader.read_plain_state(self._context, dc)

    def _list_more_threads(self, _dc: Cluster, /) -> Sequence[Parts]:
        return ()

    def _has_no_agent(self, dc: Cluster) -> bool:
        return dc.name not in self._pods and agent_config_maps.is_absent(self._context, dc)

    def _read_results(self, dc: Cluster) -> AgentResults:
        if self._has_no_agent(dc):
            return AgentResults({})
        try:
            return path_results.read_results(dc, partial(self._ask_agent, dc), self._world.now())
        except MeshkitError:
            if health_reader.has_schedule(self._context, dc):
                raise
            return AgentResults({})

    def _read_history(self, dc: Cluster) -> Mapping[str, History]:
        """Return the results of the last day on the highest layer that is probed."""
        results = self._world.clusters[dc.name].results.value
        probed = {layer for layers in results.layers.values() for layer in layers} if results else set()
        layer = next(
            (layer for layer in reversed(LAYERS) if layer in probed), NETWORK if self._world.selection else MESH
        )
        windows = defaultdict(list)
        if self._is_grouped:
            return self._read_group_history(dc, layer)
        for summary in self._read_windows(dc, DAY_S, probe=layer):
            windows[summary.series.destination].append(summary)
        return self._create_histories(dc, windows)

    def _read_targets(self, dc: Cluster) -> Mapping[Series, History]:
        """Return the results of the last day for the probes that the user has named."""
        results = self._world.clusters[dc.name].results.value
        names = sorted({series.probe for series in results.others}) if results else []
        windows = defaultdict(list)
        for name in names[:MAX_NAMED_PROBES]:
            for summary in self._read_windows(dc, DAY_S, probe=name):
                windows[replace(summary.series, source=dc.name)].append(summary)
        return self._create_histories(dc, windows)

    def _read_group_history(self, dc: Cluster, layer: str) -> Mapping[str, History]:
        """Return the history of the paths that represent a group."""
        end = self._world.now() + GROUPING_S
        while self._world.now() < end and not all(c.state.at or c.state.error for c in self._world.clusters.values()):
            if self._stopped.wait(1.0):
                return {}
        names = choose_destinations(self._world.clusters, dc.name)
        found = {name: self._read_windows(dc, DAY_S, probe=layer, to=name) for name in names}
        return self._create_histories(dc, found)

    def _read_windows(self, dc: Cluster, since_s: float, *, probe: str = "", to: str = "") -> list[Summary]:
        """Return an agent's results of the last ``since_s`` seconds, optionally of one probe or destination."""
        if self._has_no_agent(dc):
            return []
        query = "".join(f"&{name}={quote(value)}" for name, value in (("probe", probe), ("to", to)) if value)
        document = self._ask_agent(dc, f"/results?since={self._world.now() - since_s:.0f}{query}")
        try:
            windows = map(Summary.from_json, document["windows"])
            # Agents with results format 0 ignore the query.
            return [w for w in windows if probe in ("", w.series.probe) and to in ("", w.series.destination)]
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise UnreachableError(agent_reader.UNPARSABLE, scope=dc.name) from error

    def _ask_agent(self, dc: Cluster, path: str) -> Any:
        """Return a JSON document from the agent. Use the same pod until a request fails."""
        pod = self._pods.pop(dc.name, "") or agent_reader.find_agent_pod(self._context, dc)
        document = agent_reader.read_page(self._context, dc, path, pod)
        self._pods[dc.name] = pod
        return document


class Watcher(ClusterWatcher):
    """Threads that also read Consul and the traffic of a federation."""

    _context: Context

    def __init__(self, world: World, context: Context, intervals: Intervals | None = None) -> None:
        super().__init__(world, context, intervals)
        self._neighbors = {
            dc.name: (dc, neighbor) for dc, neighbor in mesh_observation.find_neighbors(context.clusters)
        }

    def start(self) -> None:
        """Start all threads, and one for the exposures."""
        exposures = "exposures", 2 * self._intervals.results_s, partial(read_exposures, self._context)
        self._start_thread("exposures", lambda _, *part: self._world.read_exposures(*part), [exposures])
        super().start()

    def read_drift(self, name: str) -> None:
        """Compare a datacenter with the desired state. Do this only when a user requests it, because it runs helm."""
        dc = self._context.get_cluster(name)
        self._world.read(name, "drift", DAY_S, partial(list_differences, self._context, dc))

    def read_intentions(self) -> tuple[Intention, ...]:
        """Return all intentions in the order in which Consul evaluates them."""
        return user_intentions.list_intentions(self._context)

    def read_access(self) -> AccessTable:
        """Return the table of access."""
        return read_access(self._context)

    def read_requests(self, service: str, since_s: float) -> RequestReport:
        """Return a Service's failed, abandoned and slow requests."""
        context = add_new_exposures(self._context)
        # The table of traffic has unique names, which commands refuse if another namespace exposes the same one.
        full_names = {each.name: each.full_name for each in context.federation.exposures}
        return traffic_queries.read_requests(context, full_names.get(service, service), since_s)

    def read_instances(self, service: str, names: Sequence[str]) -> Mapping[str, tuple[Instance, ...]]:
        """Return a service's sidecars by datacenter. Omit datacenters that don't respond."""

        def read(name: str) -> tuple[Instance, ...]:
            return consul_catalog.parse_instances(self._context.consul(name).health(service, name, proxies=True))

        found, errors = call_all({name: partial(read, name) for name in names}, DETAILS_S)
        denials.raise_first(errors.values())
        return found

    def _observe(self, dc: Cluster) -> DatacenterState:
        return health_reader.read_datacenter(self._context, *self._neighbors[dc.name])

    def _list_more_threads(self, dc: Cluster, /) -> Sequence[Parts]:
        traffic = TrafficReader(self._context, self._context.get_cluster(dc.name))
        return [[("traffic", self._intervals.traffic_s, traffic.read)]]
