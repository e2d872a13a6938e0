"""Pass the page's latest data to the evaluator that the commands use too."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from meshkit.base.model.federation_state import DatacenterState, FederationState, ListedProblem
from meshkit.diagnosis.health import reader
from meshkit.diagnosis.health.evaluator import evaluate
from meshkit.diagnosis.health.observation import Unreadable
from meshkit.diagnosis.health.paths import WORKING, AgentResults
from meshkit.diagnosis.trace.exposed.summary import ExposureSummary
from meshkit.mesh.checks.clusters import REACHABLE
from meshkit.mesh.federation import observe
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.ui.world import Cluster, Part, World


def evaluate_world(world: World, clusters: Mapping[str, Cluster], now: float) -> FederationState:
    """Return the state with its problems. Clusters without any data yet are missing in it."""
    states = tuple(_get_state(each) for each in clusters.values() if each.state.at or each.state.error)
    links = () if world.selection else tuple(observe.find_links(states))
    state = FederationState(world.federation.name, datetime.fromtimestamp(now, UTC), states, links)
    workloads = {
        name: reader.Workloads(
            schedule=_get_schedule(each.results, now),
            node_schedule=_get_node_schedule(each),
            releases=None if each.releases.is_outdated(now) else each.releases.value,
        )
        for name, each in clusters.items()
    }
    observation = replace(reader.combine(state, workloads), exposed=_get_exposed(world), selection=world.selection)
    found = evaluate(observation)
    entry = "agent" if world.selection else "gateway"
    problems = (
        _describe_outage(each, clusters, now, entry) if each.code == REACHABLE.code else each for each in found.problems
    )
    return replace(found, problems=tuple(problems))


def _get_state(cluster: Cluster) -> DatacenterState:
    """Return the last state of a cluster, or the error of the last attempt to read it."""
    if cluster.state.error or cluster.state.value is None:
        return observe.create_unreadable_state(cluster.datacenter, cluster.state.error)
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


def _describe_outage(problem: ListedProblem, clusters: Mapping[str, Cluster], now: float, entry: str) -> ListedProblem:
    """Add when a cluster became unreachable, the error's own hint, and a cluster that still reaches its ``entry``."""
    name = problem.datacenter
    part = clusters[name].state
    text = problem.text
    for source, each in clusters.items():
        path = each.results.value.paths.get(name) if each.results.value else None
        if path and path.state in WORKING and not each.results.is_outdated(now):
            text += f"; {source} still reaches the {entry} of {name}"
            break
    return replace(problem, text=text, fix=part.hint or problem.fix, since=part.failed_since)
