"""Create an overview of the federation from the latest data, with its problems, most severe first.

All views render an ``Overview``, which is one snapshot of the ``World``. Its problems come from the evaluator that the
commands use too, so that the page and ``meshkit status`` agree. Outdated data counts as unknown, not as healthy.

The overview also combines what the clusters report separately. A ``Link`` has what probes and proxies have measured
between clusters, and a ``Release`` has the records of ``meshkit deploy`` from all clusters. ``SteadyRanks`` keeps the
order of the flows, so that the rows of the page don't move with each measurement.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cached_property
from itertools import groupby
from statistics import median
from typing import Any

from meshkit.base.model import thresholds
from meshkit.base.model.federation_state import DatacenterState, FederationState, ListedProblem
from meshkit.deploy import release_records
from meshkit.deploy.release_outcomes import RUNNING, ReleaseStatus
from meshkit.diagnosis.health import health_reader
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.health.health_observation import Unreadable
from meshkit.diagnosis.health.path_results import (
    WORKING,
    AgentResults,
    Path,
    State,
    find_lasting,
    find_ongoing,
    list_paths,
)
from meshkit.diagnosis.trace.exposed.exposed_findings import BROKEN, ExposureSummary
from meshkit.mesh.checks.cluster_checks import DRIFT, REACHABLE
from meshkit.mesh.federation import mesh_observation
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import Episode, Outage, Records
from meshkit.probes.sample import Series
from meshkit.report import status_output
from meshkit.report.formatting import format_time
from meshkit.report.html.latency_charts import format_clock
from meshkit.report.probes import outage_formats
from meshkit.report.traffic_output import Key, Rank, flow_as_json, rank_flows
from meshkit.services.expose.pod.proxy_names import BLOCKED, DENIED, DRAINED, READY, RETIRED, UNREACHABLE
from meshkit.services.expose.traffic_flows import Flow, add_flows, complete_flows
from meshkit.ui.cluster_readers import UNKNOWN
from meshkit.ui.world import DAY_S, Cluster, Part, World

FACTOR = 2.0
"""The factor by which a flow's traffic must change before its row moves."""

HOLD_S = 60.0
"""Seconds for which a row keeps a rank that its flow no longer reaches."""

MAX_DATACENTERS = 30
"""The maximum number of datacenters for which the matrix shows single datacenters instead of regions."""

WORST_FIRST: tuple[State, ...] = ("down", "unknown", "lossy", "slow", "ok")

KINDS = ("broken", "degraded", "busy", "idle", "unmeasured")
"""The states of a link, the most important first."""

UNKNOWN_RELEASE = "unknown"


@dataclass(frozen=True)
class SteadyRanks:
    """The rank of each flow, and the time at which the flow last reached it."""

    ranks: Mapping[Key, Rank] = field(default_factory=dict)
    reached_at: Mapping[Key, float] = field(default_factory=dict)

    def update(self, flows: Sequence[Flow], now: float) -> SteadyRanks:
        """Return the ranks after a measurement. A flow rises at once, and falls only after ``HOLD_S``."""
        reached_at = {key: at for key, at in self.reached_at.items() if now - at < HOLD_S}
        ranks = {key: self.ranks[key] for key in reached_at}
        for key, measured in rank_flows(flows).items():
            if key not in ranks or _is_far_above(measured, ranks[key]):
                ranks[key] = measured
            if not _is_far_above(ranks[key], measured):
                reached_at[key] = now
        return SteadyRanks(ranks, reached_at)


def _is_far_above(one: Rank, other: Rank) -> bool:
    if one.group != other.group:
        return one.group < other.group
    return one.traffic > FACTOR * other.traffic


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
        return find_outages(Records.join([each.records for each in self.clusters.values()]), self.now - DAY_S)

    @cached_property
    def lasting(self) -> Mapping[Series, Episode]:
        """Return the worst episode of each series that goes on."""
        return find_lasting(self.outages)

    @cached_property
    def broken(self) -> set[tuple[str, str]]:
        """Return the pairs of datacenters between which probes or proxies fail."""
        return Link(list(self.paths.values()), self.flows).broken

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
    flows = _mark_broken(_find_flows(clusters, now), world.exposed.value)
    parts: list[Part[Any]] = [world.exposed, *(cluster.traffic for cluster in clusters.values())]
    paths = {(path.source, path.destination): path for path in _find_paths(clusters, now)}
    return Overview(
        federation=world.federation.name,
        now=now,
        clusters=clusters,
        paths=paths,
        state=_evaluate_world(world, clusters, paths.values(), now),
        groups=_create_groups(clusters),
        flows=flows,
        services=find_services(clusters, flows, now),
        has_current_exposures=not any(
            part.is_outdated(now) for part in parts if part.at or world.federation.all_exposures
        ),
        selection=world.selection,
        releases=_find_releases(clusters, now),
        steady=(previous.steady if previous else SteadyRanks()).update(flows, now),
    )


def as_json(overview: Overview) -> dict[str, Any]:
    """Return the overview as data, with RFC 3339 times in UTC. Unknown values are null."""
    clusters = []
    for found in status_output.as_json(overview.state)["datacenters"]:
        seen_at = overview.clusters[found["name"]].state.at
        clusters.append(found | {"seen_at": format_time(seen_at) if seen_at else None})
    return {
        "federation": overview.federation,
        "healthy": overview.healthy and overview.is_complete,
        "seen_at": format_time(overview.now),
        "examined": overview.state.examined,
        "problems": [status_output.problem_as_json(problem) for problem in overview.problems],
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
        "outages": outage_formats.as_json(overview.outages, has_mesh=not overview.is_plain),
        "flows": [flow_as_json(flow) for flow in overview.flows],
        "releases": [
            {name: getattr(each, name) for name in ("name", "namespace", "cluster", "version", "state", "detail")}
            for release in overview.releases
            for each in release.statuses
        ],
    }


def _find_paths(clusters: Mapping[str, Cluster], now: float) -> Iterator[Path]:
    """Yield all paths. Outdated paths get the state ``unknown`` and keep their last latency."""
    results = {name: each.results.value for name, each in clusters.items() if each.results.value}
    outdated = {name for name in results if clusters[name].results.is_outdated(now)}
    for path in list_paths(results, find_ongoing(each for name, each in results.items() if name not in outdated)):
        if path.destination in clusters:
            yield replace(path, state="unknown") if path.source in outdated else path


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


def _evaluate_world(
    world: World, clusters: Mapping[str, Cluster], paths: Collection[Path], now: float
) -> FederationState:
    """Return the state with its problems. Clusters without any data yet are missing in it."""
    states = tuple(_get_state(each) for each in clusters.values() if each.state.at or each.state.error)
    links = () if world.selection else tuple(mesh_observation.find_links(states))
    state = FederationState(world.federation.name, datetime.fromtimestamp(now, UTC), states, links)
    workloads = {
        name: health_reader.Workloads(
            schedule=_get_schedule(each.results, now),
            node_schedule=_get_node_schedule(each),
            releases=None if each.releases.is_outdated(now) else each.releases.value,
        )
        for name, each in clusters.items()
    }
    observation = replace(
        health_reader.combine(state, workloads), exposed=_get_exposed(world), selection=world.selection
    )
    found = evaluate(observation)
    entry = "agent" if world.selection else "gateway"
    problems = (
        _describe_outage(each, clusters, paths, entry) if each.code == REACHABLE.code else each
        for each in found.problems
    )
    return replace(found, problems=tuple(_date_drift(each, clusters) for each in problems))


def _date_drift(problem: ListedProblem, clusters: Mapping[str, Cluster]) -> ListedProblem:
    """Add the time of the comparison, which only users repeat, to a problem about differences."""
    cluster = clusters.get(problem.datacenter)
    if problem.code != DRIFT.code or not cluster or not cluster.drift.value:
        return problem
    return replace(problem, text=f"at the check of {format_clock(cluster.drift.at)} UTC, {problem.text}")


def _get_state(cluster: Cluster) -> DatacenterState:
    """Return the last state of a cluster, or the error of the last attempt to read it."""
    if cluster.state.error or cluster.state.value is None:
        return mesh_observation.create_unreadable_state(cluster.datacenter, cluster.state.error)
    return replace(cluster.state.value, drift=cluster.drift.value or (), drift_error=cluster.drift.error)


def _get_schedule(results: Part[AgentResults], now: float) -> AgentResults | Unreadable | None:
    if results.is_outdated(now):
        return _get_error(results)
    return results.value if results.value and results.value.count else None


def _get_node_schedule(cluster: Cluster) -> NodeReport | Unreadable | None:
    """Return the results of the nodes. Without probes from nodes, the page only lists them, which may be forbidden."""
    report = cluster.nodes.value
    if cluster.nodes.error:
        return None if cluster.nodes.is_forbidden else _get_error(cluster.nodes)
    return report if report and (report.rows or report.faults) else None


def _get_exposed(world: World) -> ExposureSummary:
    part = world.exposed
    return ExposureSummary(unavailable={"the exposures": part.error}) if part.error else part.value or ExposureSummary()


def _get_error(part: Part[Any]) -> Unreadable | None:
    return Unreadable(part.error, part.hint, part.failed_since) if part.error else None


def _describe_outage(
    problem: ListedProblem, clusters: Mapping[str, Cluster], paths: Collection[Path], entry: str
) -> ListedProblem:
    """Add when a cluster became unreachable, the error's own hint, and a cluster that still reaches its ``entry``."""
    name = problem.datacenter
    part = clusters[name].state
    text = problem.text
    if source := next((each.source for each in paths if each.destination == name and each.state in WORKING), ""):
        text += f"; {source} still reaches the {entry} of {name}"
    return replace(problem, text=text, fix=part.hint or problem.fix, since=part.failed_since)


@dataclass(frozen=True)
class Link:
    """The current measurements in one direction, between two clusters or two groups of clusters."""

    paths: Sequence[Path] = ()
    flows: Sequence[Flow] = ()

    @cached_property
    def traffic(self) -> Flow | None:
        """Return the sum of the flows, or None if there are none."""
        return add_flows(self.flows) if self.flows else None

    @cached_property
    def broken(self) -> set[tuple[str, str]]:
        """Return the pairs of clusters between which probes or proxies fail."""
        down = {(each.source, each.destination) for each in self.paths if each.state == "down"}
        return down | {(each.source, each.destination) for each in self.flows if is_broken(each)}

    @property
    def rtt_s(self) -> float | None:
        """Return the median round trip of the probes, or else of the proxies."""
        times = [each.median_s for each in self.paths if each.median_s] or [f.rtt_s for f in self.flows if f.rtt_s]
        return median(times) if times else None

    @cached_property
    def kind(self) -> str:
        """Return one of ``KINDS``."""
        if self.broken:
            return "broken"
        if any(each.state != "ok" for each in self.paths) or any(map(has_errors, self.flows)):
            return "degraded"
        if any(map(is_busy, self.flows)):
            return "busy"
        return "idle" if self.paths or self.rtt_s else "unmeasured"

    @property
    def is_blocked(self) -> bool:
        """Return whether a user has denied all callers, and the link has no fault."""
        return bool(self.traffic and self.traffic.is_blocked) and self.kind in ("idle", "unmeasured")


def is_broken(flow: Flow) -> bool:
    """Return whether the callers can't use the path, or have no better choice than a service that isn't ready."""
    is_only_choice = flow.is_chosen and not flow.is_member
    return flow.state in (UNREACHABLE, DENIED) or (
        is_only_choice and flow.state not in (READY, DRAINED, BLOCKED, RETIRED)
    )


def is_busy(flow: Flow) -> bool:
    """Return whether a flow had requests, or data on an open connection. Denied requests don't count."""
    return not flow.is_blocked and any(flow.window.numbers.values())


def has_errors(flow: Flow) -> bool:
    """Return whether more than single requests fail. Denied requests don't count."""
    started = flow.window.requests + flow.window.abandoned
    return not flow.is_blocked and thresholds.is_lossy(flow.window.lost, started)


def _find_flows(clusters: Mapping[str, Cluster], now: float) -> tuple[Flow, ...]:
    """Return the flows that are not outdated."""
    flows = []
    for cluster in clusters.values():
        if not cluster.traffic.is_outdated(now) and cluster.traffic.value:
            flows += [flow for flow in cluster.traffic.value.flows if flow.destination in clusters]
    return complete_flows(flows)


def _mark_broken(flows: Sequence[Flow], exposed: ExposureSummary | None) -> tuple[Flow, ...]:
    """Return the flows. Those that callers can't use are broken, also if the proxies reach a ready application."""
    broken = exposed.broken if exposed else frozenset()
    return tuple(replace(each, state=BROKEN) if each.state == READY and each.key in broken else each for each in flows)


def find_services(clusters: Mapping[str, Cluster], flows: Sequence[Flow], now: float) -> dict[str, dict[str, str]]:
    """Return the states of each cluster's services. If a cluster can't be read, use the reports of its callers."""
    reported = {(flow.destination, flow.service): flow.state for flow in flows if not flow.is_blocked}
    found: dict[str, dict[str, str]] = {name: {} for name in clusters}
    for name, cluster in clusters.items():
        if not cluster.traffic.value:
            continue
        for service, state in cluster.traffic.value.services.items():
            is_unknown = state == UNKNOWN or cluster.traffic.is_outdated(now)
            found[name][service] = reported.get((name, service), UNKNOWN) if is_unknown else state
    return found


def create_links(
    paths: Sequence[Path], flows: Sequence[Flow], groups: Mapping[str, int]
) -> dict[tuple[int, int], Link]:
    """Return the links between numbered groups of clusters. Skip outdated paths, and clusters without a group."""
    found: dict[tuple[int, int], tuple[list[Path], list[Flow]]] = defaultdict(lambda: ([], []))
    for path in paths:
        if path.state != "unknown" and path.source in groups and path.destination in groups:
            found[groups[path.source], groups[path.destination]][0].append(path)
    for flow in flows:
        if flow.source in groups and flow.destination in groups:
            found[groups[flow.source], groups[flow.destination]][1].append(flow)
    return {pair: Link(*parts) for pair, parts in found.items()}


@dataclass(frozen=True)
class Release:
    """A release with its state in each cluster. ``title`` is NAMESPACE/NAME."""

    title: str
    statuses: tuple[ReleaseStatus, ...]

    @property
    def is_running(self) -> bool:
        """Return whether a rollout is in progress."""
        return any(each.state == RUNNING for each in self.statuses)

    @property
    def faulty(self) -> list[ReleaseStatus]:
        """Return the states that need attention."""
        return [each for each in self.statuses if not each.healthy and each.state != UNKNOWN_RELEASE]


def _find_releases(clusters: Mapping[str, Cluster], now: float) -> tuple[Release, ...]:
    """Return all releases, running rollouts and problems first. Outdated data keeps only its version."""
    outdated = {name for name, cluster in clusters.items() if cluster.releases.is_outdated(now)}
    sightings = {name: cluster.releases.value or () for name, cluster in clusters.items()}
    statuses = [
        replace(each, state=UNKNOWN_RELEASE, detail="no current data") if each.cluster in outdated else each
        for each in release_records.summarize(sightings)
    ]
    found = [Release(title, tuple(group)) for title, group in groupby(statuses, lambda s: f"{s.namespace}/{s.name}")]
    return tuple(sorted(found, key=lambda release: (not release.is_running, not release.faulty)))
