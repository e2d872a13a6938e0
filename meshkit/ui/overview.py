"""Create an overview of the federation from the latest data, with its problems, most severe first."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from meshkit.base.model.federation_state import FederationState, ListedProblem
from meshkit.diagnosis.health.paths import Path, State
from meshkit.probes.outages.grouping import find_outages
from meshkit.probes.outages.outage import Outage
from meshkit.probes.outages.records import Records
from meshkit.report import status
from meshkit.report.formatting import format_time
from meshkit.report.probes import outages
from meshkit.report.traffic import flow_as_json
from meshkit.services.expose.flows import Flow
from meshkit.ui import links, releases
from meshkit.ui.history import DAY_S
from meshkit.ui.releases import Release
from meshkit.ui.steady_ranks import SteadyRanks
from meshkit.ui.verdict import evaluate_world
from meshkit.ui.world import Cluster, Part, World

MAX_DATACENTERS = 30
"""The maximum number of datacenters for which the matrix shows single datacenters instead of regions."""

WORST_FIRST: tuple[State, ...] = ("down", "unknown", "lossy", "slow", "ok")


@dataclass(frozen=True)
class Overview:
    """The state of the whole federation at ``now``, with all paths that are probed."""

    federation: str
    now: float
    clusters: Mapping[str, Cluster]
    paths: Mapping[tuple[str, str], Path]
    state: FederationState
    groups: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The datacenters in each group. The matrix has a row and a column for each group."""
    flows: tuple[Flow, ...] = ()
    services: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The states of the exposed Services, by serving datacenter and name."""
    has_current_exposures: bool = True
    selection: str = ""
    """The options that select plain clusters in commands."""
    releases: tuple[Release, ...] = ()
    steady: SteadyRanks = field(default_factory=SteadyRanks)

    @property
    def problems(self) -> tuple[ListedProblem, ...]:
        """Return the problems, most severe first."""
        return self.state.problems

    @property
    def is_plain(self) -> bool:
        """Return whether the clusters are shown without a federation."""
        return bool(self.selection)

    @cached_property
    def outages(self) -> Sequence[Outage]:
        """Return the outages of the last day, oldest first."""
        records = [cluster.outages.value for cluster in self.clusters.values() if cluster.outages.value]
        return find_outages(Records.join(records), self.now - DAY_S)

    @cached_property
    def broken(self) -> set[tuple[str, str]]:
        """Return the pairs of datacenters between which probes or proxies fail."""
        return links.Link(list(self.paths.values()), self.flows).broken

    @cached_property
    def measured(self) -> set[tuple[str, str]]:
        """Return the pairs of different datacenters with a current result from probes or proxies."""
        probed = {pair for pair, path in self.paths.items() if path.state != "unknown"}
        called = {(flow.source, flow.destination) for flow in self.flows if flow.rtt_s}
        return {pair for pair in probed | called | self.broken if pair[0] != pair[1]}

    @property
    def healthy(self) -> bool:
        """Return whether the data that has been read has no problems except for warnings."""
        return self.state.healthy

    @property
    def is_complete(self) -> bool:
        """Return whether the data of all clusters is current or has an error.

        Data becomes outdated while no page is open, because reading pauses. If there are no problems, the results
        of all paths and proxies must be current too.
        """
        clusters = self.clusters.values()
        is_current = self.has_current_exposures and not any(each.results.is_outdated(self.now) for each in clusters)
        if self.healthy and not is_current:
            return False
        return all(each.state.error or not each.state.is_outdated(self.now) for each in clusters)


def create_overview(world: World, previous: Overview | None = None) -> Overview:
    """Create an overview from the latest data of all clusters. Flows keep their order of ``previous`` if they can."""
    clusters = world.clusters
    now = world.now()
    flows = links.mark_broken(links.find_flows(clusters, now), world.exposed.value)
    parts: list[Part[Any]] = [world.exposed, *(cluster.traffic for cluster in clusters.values())]
    return Overview(
        federation=world.federation.name,
        now=now,
        clusters=clusters,
        paths={(path.source, path.destination): path for path in _find_paths(clusters, now)},
        state=evaluate_world(world, clusters, now),
        groups=_create_groups(clusters),
        flows=flows,
        services=links.find_services(clusters, flows, now),
        has_current_exposures=not any(
            part.is_outdated(now) for part in parts if part.at or world.federation.all_exposures
        ),
        selection=world.selection,
        releases=releases.find_releases(clusters, now),
        steady=(previous.steady if previous else SteadyRanks()).update(flows, now),
    )


def as_json(overview: Overview) -> dict[str, Any]:
    """Return the overview as data, with RFC 3339 times in UTC. Unknown values are null."""
    clusters = []
    for found in status.as_json(overview.state)["datacenters"]:
        seen_at = overview.clusters[found["name"]].state.at
        clusters.append(found | {"seen_at": format_time(seen_at) if seen_at else None})
    return {
        "federation": overview.federation,
        "healthy": overview.healthy and overview.is_complete,
        "seen_at": format_time(overview.now),
        "examined": overview.state.examined,
        "problems": [status.problem_as_json(problem) for problem in overview.problems],
        "clusters": clusters,
        "paths": [
            {
                "from": path.source,
                "to": path.destination,
                "state": path.state,
                "p50_ms": None if path.median_s is None else round(path.median_s * 1e3, 3),
                "loss": path.loss,
                "at": format_time(path.at),
            }
            for path in overview.paths.values()
        ],
        "outages": outages.as_json(overview.outages, has_mesh=not overview.is_plain),
        "flows": [flow_as_json(flow) for flow in overview.flows],
        "releases": [
            {name: getattr(each, name) for name in ("name", "namespace", "cluster", "version", "state", "detail")}
            for release in overview.releases
            for each in release.statuses
        ],
    }


def _find_paths(clusters: Mapping[str, Cluster], now: float) -> Iterator[Path]:
    """Yield all paths. Outdated paths get the state ``unknown`` and keep their last latency."""
    for cluster in clusters.values():
        if not cluster.results.value:
            continue
        for path in cluster.results.value.paths.values():
            if path.destination in clusters:
                yield replace(path, state="unknown") if cluster.results.is_outdated(now) else path


def choose_destinations(clusters: Mapping[str, Cluster], source: str) -> list[str]:
    """Return the datacenters whose latency from ``source`` is the history of a cell in the matrix of groups.

    Each cell shows the history of one path, because reading those of all paths would take too much time and memory.
    """
    groups = list(_create_groups(clusters).values())
    own = next(members for members in groups if source in members)
    place = own.index(source)
    found = []
    for number, members in enumerate(groups):
        if number % len(own) == place and (others := [name for name in members if name != source]):
            found.append(others[number % len(others)])
    return found


def _create_groups(clusters: Mapping[str, Cluster]) -> dict[str, Sequence[str]]:
    """Group the datacenters by name, by region if there are many, or by platform if there are many regions."""
    if len(clusters) <= MAX_DATACENTERS:
        return {name: (name,) for name in clusters}
    groups: dict[str, list[str]] = {}
    for get_group in (_get_region, _get_platform):
        groups = defaultdict(list)
        for name, cluster in clusters.items():
            groups[get_group(cluster)].append(name)
        if len(groups) <= MAX_DATACENTERS:
            break
    return dict(sorted(groups.items()))


def _get_region(cluster: Cluster) -> str:
    return " ".join(filter(None, (_get_platform(cluster), cluster.region)))


def _get_platform(cluster: Cluster) -> str:
    return cluster.datacenter.platform or "other"
