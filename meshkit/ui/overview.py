"""Create an overview of the federation from the latest data, with its problems, most severe first."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cached_property
from typing import Any

from meshkit.checks import check
from meshkit.checks.catalog import ALL_CHECKS
from meshkit.expose.flows import Flow
from meshkit.federation import observe
from meshkit.model.federation import DatacenterState, FederationState
from meshkit.probes.reasons import REASONS
from meshkit.report import status
from meshkit.report.formatting import format_duration, format_share, format_time
from meshkit.report.traffic import flow_as_json
from meshkit.ui import links, nodes, releases, traffic_problems
from meshkit.ui.paths import Path, State
from meshkit.ui.problem import SEVERITIES, Problem
from meshkit.ui.releases import Release
from meshkit.ui.steady_ranks import SteadyRanks
from meshkit.ui.world import Cluster, World

MAX_DATACENTERS = 30
"""The maximum number of datacenters for which the matrix shows single datacenters instead of regions."""

IMPLIED = frozenset(
    {"api_server_unreachable", "wan_member_not_alive", "remote_server_unhealthy", "remote_service_missing"}
)
"""Checks whose failures are not shown, because the overview already shows their cause: a broken path or cluster."""

WORKING: tuple[State, ...] = ("ok", "slow", "lossy")
WORST_FIRST: tuple[State, ...] = ("down", "unknown", "lossy", "slow", "ok")


@dataclass(frozen=True)
class Overview:
    """The state of the whole federation at ``now``, with all paths that are probed."""

    federation: str
    now: float
    clusters: Mapping[str, Cluster]
    paths: Mapping[tuple[str, str], Path]
    state: FederationState
    problems: tuple[Problem, ...] = ()
    groups: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """The datacenters in each group. The matrix has a row and a column for each group."""
    flows: tuple[Flow, ...] = ()
    services: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The states of the exposed Services, by serving datacenter and name."""
    has_current_traffic: bool = True
    selection: str = ""
    """The options that select plain clusters in commands."""
    releases: tuple[Release, ...] = ()
    steady: SteadyRanks = field(default_factory=SteadyRanks)

    @property
    def is_plain(self) -> bool:
        """Return whether the clusters are shown without a federation."""
        return bool(self.selection)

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
        """Return whether there are no problems except for warnings."""
        return all(problem.severity == "warning" for problem in self.problems)

    @property
    def is_complete(self) -> bool:
        """Return whether the data of all clusters is current or has an error.

        Data becomes outdated while no page is open, because reading pauses. If there are no problems, the results
        of all paths and proxies must be current too.
        """
        is_current = self.has_current_traffic and all(path.state != "unknown" for path in self.paths.values())
        if self.healthy and not is_current:
            return False
        states = (cluster.state for cluster in self.clusters.values())
        return all(state.error or not state.is_outdated(self.now) for state in states)


def create_overview(world: World, previous: Overview | None = None) -> Overview:
    """Create an overview from the latest data of all clusters. Flows keep their order of ``previous`` if they can."""
    clusters = world.clusters
    now = world.now()
    paths = {(path.source, path.destination): path for path in _find_paths(clusters, now)}
    states = tuple(_get_state(cluster) for cluster in clusters.values() if cluster.state.at or cluster.state.error)
    wan = () if world.selection else tuple(observe.find_links(states))
    state = FederationState(world.federation.name, datetime.fromtimestamp(now, UTC), states, wan)
    noun, entry = ("clusters", "agent") if world.selection else ("datacenters", "gateway")
    problems = [*_find_broken_paths(paths, noun), *_find_silent(clusters, paths, now, entry)]
    if not world.selection:
        problems += _find_failed_checks(state, IMPLIED if paths else {"api_server_unreachable"})
    flows = links.find_flows(clusters, now)
    problems += traffic_problems.find_problems(clusters, flows)
    problems += nodes.find_problems(clusters)
    problems += _find_degraded_paths(paths)
    deployed = releases.find_releases(clusters, now)
    problems += releases.find_problems(deployed)
    problems.sort(key=lambda problem: SEVERITIES.index(problem.severity))
    parts = (cluster.traffic for cluster in clusters.values())
    is_current = not any(part.is_outdated(now) for part in parts if part.at or world.federation.exposures)
    traffic = flows, links.find_services(clusters, flows, now), is_current
    groups = _create_groups(clusters)
    steady = (previous.steady if previous else SteadyRanks()).update(flows, now)
    name = world.federation.name
    return Overview(
        name, now, clusters, paths, state, tuple(problems), groups, *traffic, world.selection, deployed, steady
    )


def as_json(overview: Overview) -> dict[str, Any]:
    """Return the overview as data, with RFC 3339 times in UTC. Unknown values are null."""
    return {
        "federation": overview.federation,
        "healthy": overview.healthy and overview.is_complete,
        "seen_at": format_time(overview.now),
        "problems": [
            {
                "severity": problem.severity,
                "subject": problem.subject,
                "text": problem.text,
                "fix": problem.fix,
                "since": format_time(problem.since) if problem.since else None,
            }
            for problem in overview.problems
        ],
        "clusters": [
            found | {"seen_at": format_time(at) if (at := overview.clusters[found["name"]].state.at) else None}
            for found in status.as_json(overview.state)["datacenters"]
        ],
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
        for path in cluster.results.value.paths.values() if cluster.results.value else ():
            if path.destination in clusters:
                yield replace(path, state="unknown") if cluster.results.is_outdated(now) else path


def _get_state(cluster: Cluster) -> DatacenterState:
    """Return the last state of a cluster, or the error of the last attempt to read it."""
    if cluster.state.error or cluster.state.value is None:
        return observe.create_unreadable_state(cluster.datacenter, cluster.state.error)
    return replace(cluster.state.value, drift=cluster.drift.value or ())


def _find_broken_paths(paths: Mapping[tuple[str, str], Path], noun: str) -> Iterator[Problem]:
    """Yield a problem for each broken path, or only one if all paths to or from a datacenter are broken."""
    down = {pair: path for pair, path in paths.items() if path.state == "down"}
    for end, direction in ((1, "from"), (0, "to")):
        for name in sorted({pair[end] for pair in down}):
            known = [path for pair, path in paths.items() if pair[end] == name and path.state != "unknown"]
            if len(known) > 1 and all(path.state == "down" for path in known):
                broken = [path for path in known if down.pop((path.source, path.destination), None)]
                if broken:
                    text = f"probes {direction} {len(known)} other {noun} fail"
                    yield _describe(min(broken, key=lambda path: path.since), name, text)
    for pair, path in sorted(down.items()):
        back = down.get((pair[1], pair[0]))
        if back and pair > (pair[1], pair[0]):
            continue  # described together with the other direction
        others = [each for each in paths.values() if each.destination == pair[1] and each.state in WORKING]
        text = "probes fail in both directions" if back else "probes fail"
        if others and not back:
            text += f"; {others[0].source} reaches {pair[1]}, so {pair[1]} itself works"
        yield _describe(path, f"{pair[0]} {'⇄' if back else '→'} {pair[1]}", text)


def _describe(path: Path, subject: str, text: str) -> Problem:
    reason = f" ({path.layer}: {REASONS.get(path.reason, path.reason)})" if path.reason else ""
    return Problem(
        "error", subject, f"{text}{reason}", link=f"/path/{path.source}/{path.destination}", since=path.since
    )


def _find_silent(
    clusters: Mapping[str, Cluster], paths: Mapping[tuple[str, str], Path], now: float, entry: str
) -> Iterator[Problem]:
    """Yield a problem for each cluster whose API server or agent can't be read.

    Mention a datacenter that still reaches the cluster's ``entry``, if there is one.
    """
    for name, cluster in clusters.items():
        part = cluster.state if cluster.state.error else cluster.results
        if part.error and (part is cluster.state or part.is_outdated(now)):
            reached = next((p.source for p in paths.values() if p.destination == name and p.state in WORKING), "")
            text = f"{part.error}; {reached} still reaches the {entry} of {name}" if reached else part.error
            yield Problem(
                severity="unknown",
                subject=name,
                text=text,
                fix=part.hint,
                link=f"/cluster/{name}",
                since=part.failed_since,
            )


def _find_failed_checks(state: FederationState, implied: Collection[str]) -> Iterator[Problem]:
    for result in check.run(state, ALL_CHECKS):
        if result.verdict in ("fail", "warn") and result.code not in implied:
            yield Problem(
                "error" if result.verdict == "fail" else "warning", result.category, result.detail, result.hint
            )


def _find_degraded_paths(paths: Mapping[tuple[str, str], Path]) -> Iterator[Problem]:
    for path in sorted(paths.values(), key=lambda path: -(path.loss or 0.0)):
        if path.state in ("lossy", "slow"):
            usual = f"latency is {format_duration(path.median_s)} instead of {format_duration(path.usual_s)}"
            text = f"{format_share(path.loss)} of the probes fail" if path.state == "lossy" else usual
            subject = f"{path.source} → {path.destination}"
            link = f"/path/{path.source}/{path.destination}"
            yield Problem("warning", subject, text, link=link)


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
