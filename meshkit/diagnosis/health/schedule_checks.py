"""Check the ongoing outages and the last results of scheduled probes. Each outage is one problem."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import TypeVar

from meshkit.base.model.problems import BREAKING, Problem, Problems
from meshkit.diagnosis.health.health_observation import Observation, Unreadable
from meshkit.diagnosis.health.path_results import WORKING, AgentResults, list_paths
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.nodes import node_faults
from meshkit.probes.nodes.node_report import NodeReport, describe_untested
from meshkit.probes.nodes.node_results import NOT_READY, SILENT
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_records import Kind, Outage
from meshkit.probes.reasons import REASONS, UNCHECKED

T = TypeVar("T")
OF_REQUESTS = ("requests_failing", "application_pod_avoided", "application_pod_differs")
"""The causes of exposures that come from the same reports of the proxies as outages."""
TEST = "repair the receiver or its Secret, then send a test message: meshkit probe schedule test"


def _find_failing(observation: Observation) -> Problems:
    yield from _find_outages(observation, "down")
    yield from _find_unreadable(observation, observation.schedules)


def _find_unmet(observation: Observation) -> Problems:
    """Yield the unmet expectations, which count at once. Outages add the probes that can't be sent."""
    failing = {each.series for outage in observation.outages for each in outage.lasting if each.kind == "down"}
    found = [
        Problem(
            f"probe {each.series.probe} misses its expectation {each.expectation!r}: {each.detail}",
            source,
            subject=f"{source} → {each.series.target}",
            since=each.since,
        )
        for source, results in _select(observation.schedules, AgentResults).items()
        for each in results.unmet
        if each.series not in failing
    ]
    yield from _add_hint(observation, found, "results")
    yield from _find_outages(observation, "unmet")


def _find_degraded(observation: Observation) -> Problems:
    yield from _find_outages(observation, "loss", "slow")
    unchecked = [
        Problem(
            f"probe {series.probe}: {REASONS[UNCHECKED]}",
            source,
            subject=f"{source} → {series.target}",
            since=last.since,
        )
        for source, results in _select(observation.schedules, AgentResults).items()
        for series, last in results.others.items()
        if last.reason == UNCHECKED
    ]
    yield from _add_hint(observation, unchecked, "results")


def _find_outages(observation: Observation, *kinds: Kind) -> Problems:
    """Yield a problem for each ongoing outage of these kinds, unless another check has more to say about it."""
    for outage in observation.outages:
        if outage.kind in kinds and not _is_reported(observation, outage):
            problem = _describe(observation, outage)
            if command := outage_texts.find_command(outage):
                yield replace(problem, fix=f"show the latest failures: meshkit {command}")
            else:
                yield from _add_hint(observation, [problem], "results")


def _is_reported(observation: Observation, outage: Outage) -> bool:
    """Return whether an outage is an unmet expectation, or a problem of an exposure that is at least as severe."""
    first = outage.lowest[0]
    if outage.kind == "unmet":
        results = _select(observation.schedules, AgentResults).get(first.series.source, AgentResults({}))
        last = results.others.get(first.series)
        return any(each.series == first.series for each in results.unmet) or bool(last and last.reason == UNCHECKED)
    exposed = observation.exposed
    return first.is_from_proxies and any(
        first.series.service in map(exposed.exposures.get, issue.paths)
        for issue in exposed.issues
        if issue.severity in BREAKING or (outage.severity == "warning" and issue.code in OF_REQUESTS)
    )


def _describe(observation: Observation, outage: Outage) -> Problem:
    """Return an outage's problem. If it has several links, the cluster that they share is its subject."""
    series = outage.lowest[0].series
    paths = outage_texts.format_paths(outage.lowest)
    text = outage_texts.describe_fault(outage, has_mesh=bool(observation.federation))
    problem = Problem(text, series.source, subject=paths, since=outage.began)
    if series.probe not in LAYERS:
        return problem
    problem = replace(problem, destination=series.destination, caused_by=health_check.GATEWAY_FAULTS)
    links = {frozenset((each.series.source, each.series.destination)) for each in outage.lowest}
    if len(links) > 1 and (shared := frozenset.intersection(*links)):
        return replace(problem, subject=min(shared), text=f"{text} ({paths})")
    return replace(problem, text=text + _describe_others(observation, outage))


def _describe_others(observation: Observation, outage: Outage) -> str:
    """Return a note if only one direction is broken, and another cluster reaches its destination."""
    if outage.kind != "down" or len({each.series.destination for each in outage.lowest}) > 1:
        return ""
    name = outage.lowest[0].series.destination
    paths = list_paths(_select(observation.schedules, AgentResults), observation.outages)
    other = next((each.source for each in paths if each.destination == name and each.state in WORKING), "")
    return f"; {other} reaches {name}, so {name} itself works" if other else ""


def _find_waiting(observation: Observation) -> Problems:
    for source, results in _select(observation.schedules, AgentResults).items():
        for name in results.waiting:
            job = shlex.quote(f"mesh-probe-{name}")
            hint = f"wait for its CronJob, or start a job now: {{kubectl}} create job {job}-now --from=cronjob/{job}"
            yield Problem(f"probe {name} has no results yet", source, fix=hint, subject=source)


def _find_unsent(observation: Observation) -> Problems:
    hint = f"{TEST} {observation.selection}".rstrip()
    for source, results in _select(observation.schedules, AgentResults).items():
        if results.webhook_error:
            yield Problem(f"notifications fail: {results.webhook_error}", source, fix=hint, subject=source)


def _find_node_faults(observation: Observation) -> Problems:
    """Yield the faults that don't result from others, and the nodes whose agents have stopped reporting."""
    reports = _select(observation.node_schedules, NodeReport)
    faults = node_faults.add_causes([fault for report in reports.values() for fault in report.faults])
    found = [
        Problem(fault.text, fault.cluster, severity="error" if fault.is_down else "warning", subject=fault.cluster)
        for fault in faults
        if not fault.causes
    ]
    for name, report in reports.items():
        lost = [node for node in report.nodes[name] if node.untested in (NOT_READY, SILENT)]
        found += [Problem(text, name, severity="warning", subject=name) for _, text in describe_untested(lost)]
    yield from _add_hint(observation, found, "results --by node")
    yield from _find_unreadable(observation, observation.node_schedules)


def _select(readings: Mapping[str, object], kind: type[T]) -> dict[str, T]:
    return {name: each for name, each in readings.items() if isinstance(each, kind)}


def _add_hint(observation: Observation, problems: list[Problem], command: str) -> Problems:
    words = " ".join(filter(None, (command, observation.selection)))
    for each in problems:
        hint = f"show the recent results: meshkit probe {words}"
        if each.destination and observation.federation:
            source = f"{each.datacenter}/{probe_service(each.datacenter)}"
            destination = f"{each.destination}/{probe_service(each.destination)}"
            hint = f"find the broken hop: meshkit trace {source} {destination}"
        yield replace(each, fix=hint)


def _find_unreadable(observation: Observation, readings: Mapping[str, object]) -> Problems:
    """Yield the results that can't be read. Another check reports the clusters that are unreachable as a whole."""
    unreachable = {dc.name for dc in observation.datacenters if dc.error}
    for name, each in _select(readings, Unreadable).items():
        if name not in unreachable:
            yield Problem(each.text, name, fix=each.hint, is_unreadable=True, subject=name, since=each.since)


def _has_schedules(observation: Observation) -> bool:
    return bool(observation.schedules)


RESULTS = "show the recent results: meshkit probe results"
FAILING = Check[Observation](
    code="scheduled_probes_failing",
    category="probes",
    fact="the agents record no ongoing critical outage",
    fix=RESULTS,
    detect=_find_failing,
    needs="cluster",
    applies=_has_schedules,
)
UNMET = Check[Observation](
    code="scheduled_expectation_unmet",
    category="probes",
    fact="scheduled probes meet their expectations",
    fix=RESULTS,
    detect=_find_unmet,
    needs="cluster",
    applies=_has_schedules,
)
DEGRADED = Check[Observation](
    code="scheduled_probes_degraded",
    category="probes",
    fact="the agents record no ongoing loss or unusual latency",
    fix=RESULTS,
    detect=_find_degraded,
    needs="cluster",
    severity="warning",
    applies=_has_schedules,
)
CHECKS = (
    FAILING,
    UNMET,
    DEGRADED,
    Check[Observation](
        code="scheduled_probes_waiting",
        category="probes",
        fact="each CronJob of the schedule has results",
        fix="wait for the first jobs. List the CronJobs with: {kubectl} get cronjobs",
        detect=_find_waiting,
        needs="cluster",
        severity="warning",
        applies=_has_schedules,
    ),
    Check[Observation](
        code="scheduled_notifications_failing",
        category="probes",
        fact="no notification has failed",
        fix=TEST,
        detect=_find_unsent,
        needs="cluster",
        severity="warning",
        applies=_has_schedules,
    ),
    Check[Observation](
        code="scheduled_node_probes_failing",
        category="probes",
        fact="scheduled probes from nodes work",
        fix=f"{RESULTS} --by node",
        detect=_find_node_faults,
        needs="cluster",
        applies=lambda observation: bool(observation.node_schedules),
    ),
)
