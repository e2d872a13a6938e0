"""Collect the results of scheduled probes from all clusters.

Probe agents return their results through the API server, and CronJobs store their results in ConfigMaps.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import Any

from meshkit.backends.base.kube import Ref
from meshkit.errors import MeshkitError, UnreachableError
from meshkit.files import formats
from meshkit.fleet.cluster import Cluster
from meshkit.fleet.session import AnySession
from meshkit.kubernetes import kubectl
from meshkit.probes import risks
from meshkit.probes.agent import history
from meshkit.probes.agent.chunks import read_results
from meshkit.probes.control import probe_agent, regions, runs, schedules, sources
from meshkit.probes.control.agent_names import AGENT_PORT, PROBE_RELEASE, PROBES_OBJECTS
from meshkit.probes.probe import Series, group_expectations
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.summary import Summary

JOB_RESULTS = f"{PROBE_RELEASE}-results-job-"
"""Start of the names of the ConfigMaps with results of CronJobs."""


@dataclass
class _ClusterResults:
    """The results of one cluster, with the expected results by series."""

    windows: list[Summary] = field(default_factory=list)
    expected: dict[Series, tuple[str, ...]] = field(default_factory=dict)
    intervals: dict[Series, float] = field(default_factory=dict)
    missing: str = ""
    region: str = ""
    notes: list[str] = field(default_factory=list)


def collect_results(session: AnySession, title: str, since_s: float) -> ProbeReport:
    """Return a report on the results of the last ``since_s`` seconds. ``title`` names the clusters."""
    since = time.time() - since_s
    gathered = session.each(lambda cluster: _read_cluster(session, cluster, since))
    windows = [summary for part in gathered.values() for summary in part.windows]
    report = runs.create_report(
        title,
        windows,
        {series: texts for part in gathered.values() for series, texts in part.expected.items()},
        began=min((summary.begin for summary in windows), default=since),
        missing={name: part.missing for name, part in gathered.items() if part.missing},
        floors=regions.get_min_rtts({name: part.region for name, part in gathered.items() if part.region}),
        notes=[*(note for part in gathered.values() for note in part.notes), *risks.describe_found(windows)],
    )
    intervals = {series: each for part in gathered.values() for series, each in part.intervals.items()}
    return replace(report, ended=since + since_s, period_s=since_s, intervals=intervals)


def _read_cluster(session: AnySession, cluster: Cluster, since: float) -> _ClusterResults:
    part = _ClusterResults()
    try:
        part.windows = [
            *_read_agent(session, cluster, since, part.notes),
            *_read_jobs(session, cluster, since, part.notes),
        ]
    except MeshkitError as error:
        part.missing = error.text
        return part
    with suppress(MeshkitError):  # the region is needed only for the minimum round-trip time
        part.region = regions.detect_region(session, cluster)
    try:
        found = schedules.read_schedule(session, cluster)
    except MeshkitError as error:
        part.notes.append(f"{cluster.name}: results are not compared with the schedule's expectations: {error.text}")
    else:
        part.expected = group_expectations(found.probes if found else ())
        part.intervals = found.intervals if found else {}
    return part


def _read_agent(session: AnySession, cluster: Cluster, since: float, notes: list[str]) -> list[Summary]:
    if probe_agent.is_absent(session, cluster):
        notes.append(f"{cluster.name}: no probe agent is installed, so these are the results of an earlier schedule")
        return _read_stored(session, cluster, since, notes)
    pod = sources.find_agent_pod(session, cluster)
    path = f"/results?since={since:.3f}"
    status, body = session.kube[cluster.name].pod_get(pod, cluster.namespace, AGENT_PORT, path)
    if status != HTTPStatus.OK:
        raise UnreachableError(f"the probe agent returned HTTP status {status}", scope=cluster.name)
    try:
        answer = json.loads(body)
        notes += [_describe_unreadable(cluster, *each) for each in dict(answer.get("unreadable", {})).items()]
        return list(_parse_summaries(answer["windows"], since))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UnreachableError("can't parse the response of the probe agent", scope=cluster.name) from error


def _read_stored(session: AnySession, cluster: Cluster, since: float, notes: list[str]) -> list[Summary]:
    """Return the results that a removed agent left in its ConfigMaps."""
    levels = {}
    for suffix, width_s in {"": 0.0, **history.ROLL_UPS}.items():
        selector = f"{PROBES_OBJECTS},component=results{suffix}"
        items = session.kube[cluster.name].list("ConfigMap", cluster.namespace, selector=selector)
        stored = {item["metadata"]["name"]: read_results(item) for item in items}
        notes += [_describe_unreadable(cluster, name, each.problem) for name, each in stored.items() if each.problem]
        levels[width_s] = history.LoadedWindows([window for each in stored.values() for window in each.summaries])
    return list(_parse_summaries(history.choose_windows(levels, since, time.time()), since))


def _read_jobs(session: AnySession, cluster: Cluster, since: float, notes: list[str]) -> Iterator[Summary]:
    """Yield the results in the ConfigMaps of CronJobs. Add a note for each ConfigMap with invalid results."""
    kube = session.kube[cluster.name]
    # Select by name, because jobs with results format 0 use the same labels as the agent.
    for metadata in kube.list_metadata("ConfigMap", cluster.namespace, selector=PROBES_OBJECTS):
        name = metadata["name"]
        if name.startswith(JOB_RESULTS) and (item := kube.get(Ref("ConfigMap", name, cluster.namespace))):
            stored = read_results(item)
            yield from _parse_summaries(stored.summaries, since)
            if stored.problem:
                notes.append(_describe_unreadable(cluster, name, stored.problem))


def _describe_unreadable(cluster: Cluster, name: str, problem: str) -> str:
    patch = json.dumps({"binaryData": None, "metadata": {"annotations": {formats.ANNOTATION: None}}})
    command = (
        f"{kubectl(cluster.context, cluster.namespace)} patch configmap {shlex.quote(name)} -p {shlex.quote(patch)}"
    )
    return f"{cluster.name}: {problem}. It gets no new results. To discard its content, run: {command}"


def _parse_summaries(wires: Iterable[Any], since: float) -> Iterator[Summary]:
    """Yield the summaries that end after ``since``. Raise ValueError if a summary is invalid."""
    for wire in wires:
        try:
            summary = Summary.from_json(wire)
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError("invalid results") from error
        if summary.begin + summary.width_s >= since:
            yield summary
