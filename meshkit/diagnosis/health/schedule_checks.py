"""Check the last results of scheduled probes."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from dataclasses import replace
from typing import TypeVar

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.health.health_observation import Observation, Unreadable
from meshkit.diagnosis.health.path_results import MIN_FAILURES, WORKING, AgentResults, Path
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.probes.nodes import node_faults
from meshkit.probes.nodes.node_report import NodeReport, describe_untested
from meshkit.probes.nodes.node_results import NOT_READY, SILENT
from meshkit.probes.reasons import REASONS, UNCHECKED
from meshkit.probes.sample import Series

Paths = Mapping[tuple[str, str], Path]
T = TypeVar("T")
PROTOCOLS = {name.lower(): name for name in ("DNS", "gRPC", "HTTP", "ICMP", "MySQL", "Redis", "TCP", "TLS", "UDP")}
TEST = "repair the receiver or its Secret, then send a test message: meshkit probe schedule test"


def _find_failing(observation: Observation) -> Problems:
    results = _select(observation.schedules, AgentResults)
    found = [*_find_broken_paths(_list_paths(observation), "datacenters" if observation.federation else "clusters")]
    for source, each in results.items():
        for series, last in each.others.items():
            if last.failing >= MIN_FAILURES and last.reason != UNCHECKED:
                text = f"probe {series.probe} fails ({REASONS.get(last.reason, last.reason)})"
                found.append(Problem(text, source, subject=f"{source} → {series.target}", since=last.since))
    yield from _add_hint(observation, found, "results")
    yield from _find_unreadable(observation, observation.schedules)


def _find_unmet(observation: Observation) -> Problems:
    found = [
        Problem(
            f"probe {each.series.probe} misses its expectation {each.expectation!r}: {each.detail}",
            source,
            subject=f"{source} → {each.series.target}",
            since=each.since,
        )
        for source, results in _select(observation.schedules, AgentResults).items()
        for each in results.unmet
        if not _is_failing(results, each.series)
    ]
    return _add_hint(observation, found, "results")


def _is_failing(results: AgentResults, series: Series) -> bool:
    """Return whether another check reports a series as failing, which explains its unmet expectations."""
    last = results.others.get(series) or results.layers.get(series.destination, {}).get(series.probe)
    return last is not None and last.failing >= MIN_FAILURES


def _find_degraded(observation: Observation) -> Problems:
    found = []
    for path in sorted(_list_paths(observation).values(), key=lambda path: -(path.loss or 0.0)):
        if path.state == "lossy":
            found.append(_describe_path(path, f"{path.loss or 0:.1%} of the probes fail"))
        elif path.state == "slow" and path.median_s and path.usual_s:
            text = f"latency is {path.median_s * 1e3:.1f} ms instead of {path.usual_s * 1e3:.1f} ms"
            found.append(_describe_path(path, text))
    for source, results in _select(observation.schedules, AgentResults).items():
        for series, last in results.others.items():
            if last.reason == UNCHECKED:
                text = f"probe {series.probe}: {REASONS[UNCHECKED]}"
                found.append(Problem(text, source, subject=f"{source} → {series.target}", since=last.since))
            elif last.is_lossy and last.failing < MIN_FAILURES:
                text = f"{last.loss:.1%} of the {PROTOCOLS.get(series.probe, series.probe)} probes fail"
                found.append(Problem(text, source, subject=f"{source} → {series.target}"))
    return _add_hint(observation, found, "results")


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


def _list_paths(observation: Observation) -> Paths:
    results = _select(observation.schedules, AgentResults).values()
    return {(path.source, path.destination): path for each in results for path in each.paths.values()}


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


def _find_broken_paths(paths: Paths, noun: str) -> Problems:
    """Yield a problem for each broken path, or only one if all paths to or from a cluster are broken."""
    down = {pair: path for pair, path in paths.items() if path.state == "down"}
    for end, direction in ((1, "from"), (0, "to")):
        for name in sorted({pair[end] for pair in down}):
            known = [path for pair, path in paths.items() if pair[end] == name]
            if len(known) > 1 and all(path.state == "down" for path in known):
                broken = [path for path in known if down.pop((path.source, path.destination), None)]
                if broken:
                    text = f"probes {direction} {len(known)} other {noun} fail"
                    yield _describe_path(min(broken, key=lambda path: path.since), text, subject=name)
    for (source, destination), path in sorted(down.items()):
        if (destination, source) not in down:
            others = [
                each.source for each in paths.values() if each.destination == destination and each.state in WORKING
            ]
            note = f"; {others[0]} reaches {destination}, so {destination} itself works" if others else ""
            yield _describe_path(path, f"probes fail{note}")
        elif source < destination:
            yield _describe_path(path, "probes fail in both directions", subject=f"{source} ⇄ {destination}")


def _describe_path(path: Path, text: str, *, subject: str = "") -> Problem:
    reason = f" ({path.layer}: {REASONS.get(path.reason, path.reason)})" if path.reason else ""
    return Problem(
        f"{text}{reason}",
        path.source,
        subject=subject or f"{path.source} → {path.destination}",
        destination=path.destination,
        since=path.since,
        caused_by=health_check.GATEWAY_FAULTS,
    )


def _has_schedules(observation: Observation) -> bool:
    return bool(observation.schedules)


RESULTS = "show the recent results: meshkit probe results"
FAILING = Check[Observation](
    code="scheduled_probes_failing",
    category="probes",
    fact="no scheduled probe has failed twice in a row",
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
CHECKS = (
    FAILING,
    UNMET,
    Check[Observation](
        code="scheduled_probes_degraded",
        category="probes",
        fact="scheduled probes show no loss or unusual latency",
        fix=RESULTS,
        detect=_find_degraded,
        needs="cluster",
        severity="warning",
        applies=_has_schedules,
    ),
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
