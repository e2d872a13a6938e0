"""Collect the results of scheduled probes from all clusters.

Probe agents return their results through the API server, and CronJobs store their results in ConfigMaps.
"""

from __future__ import annotations

import json
import shlex
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

from meshkit import formats
from meshkit.backends.base import Ref
from meshkit.consul.names import AGENT_PORT, PROBE_RELEASE, PROBES_OBJECTS
from meshkit.errors import MeshkitError, UnreachableError
from meshkit.federation.context import Context
from meshkit.federation.probing import mesh_discovery, runs, schedules, sources
from meshkit.kubernetes import kubectl
from meshkit.model import Datacenter
from meshkit.probes.agent.chunks import read_results
from meshkit.probes.probe import Series
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.summary import Summary

JOB_RESULTS = f"{PROBE_RELEASE}-results-job-"
"""Start of the names of the ConfigMaps with results of CronJobs."""


@dataclass
class _DatacenterResults:
    """The results of one datacenter, with the expected results by series."""

    windows: list[Summary] = field(default_factory=list)
    expected: dict[Series, tuple[str, ...]] = field(default_factory=dict)
    missing: str = ""
    region: str = ""
    notes: list[str] = field(default_factory=list)


def collect_results(context: Context, since_s: float) -> ProbeReport:
    """Return a report on the results of the last ``since_s`` seconds."""
    since = time.time() - since_s
    gathered = context.each(lambda dc: _read_datacenter(context, dc, since))
    windows = [summary for part in gathered.values() for summary in part.windows]
    return runs.create_report(
        context.federation.name,
        windows,
        {series: texts for part in gathered.values() for series, texts in part.expected.items()},
        began=min((summary.begin for summary in windows), default=since),
        missing={name: part.missing for name, part in gathered.items() if part.missing},
        floors=mesh_discovery.get_min_rtts({name: part.region for name, part in gathered.items() if part.region}),
        notes=[note for part in gathered.values() for note in part.notes],
    )


def _read_datacenter(context: Context, dc: Datacenter, since: float) -> _DatacenterResults:
    part = _DatacenterResults()
    try:
        part.windows = [*_read_agent(context, dc, since, part.notes), *_read_jobs(context, dc, since, part.notes)]
    except MeshkitError as error:
        part.missing = error.text
        return part
    with suppress(MeshkitError):  # the region is needed only for the minimum round-trip time
        part.region = mesh_discovery.detect_region(context, dc)
    try:
        found = schedules.read_schedule(context, dc)
    except MeshkitError as error:
        part.notes.append(f"{dc.name}: results are not compared with the schedule's expectations: {error.text}")
    else:
        part.expected = {probe.series: probe.expect for probe in (found.probes if found else ())}
    return part


def _read_agent(context: Context, dc: Datacenter, since: float, notes: list[str]) -> list[Summary]:
    pod = sources.find_agent_pod(context, dc)
    path = f"/results?since={since:.3f}"
    status, body = context.kube[dc.name].pod_get(pod, dc.namespace, AGENT_PORT, path)
    if status != HTTPStatus.OK:
        raise UnreachableError(f"the probe agent returned HTTP status {status}", scope=dc.name)
    try:
        answer = json.loads(body)
        notes += [_describe_unreadable(dc, *each) for each in dict(answer.get("unreadable", {})).items()]
        return list(_parse_summaries(answer["windows"], since))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UnreachableError("can't parse the response of the probe agent", scope=dc.name) from error


def _read_jobs(context: Context, dc: Datacenter, since: float, notes: list[str]) -> Iterator[Summary]:
    """Yield the results in the ConfigMaps of CronJobs. Add a note for each ConfigMap with invalid results."""
    kube = context.kube[dc.name]
    # Select by name, because jobs with results format 0 use the same labels as the agent.
    for metadata in kube.list_metadata("ConfigMap", dc.namespace, selector=PROBES_OBJECTS):
        name = metadata["name"]
        if name.startswith(JOB_RESULTS) and (item := kube.get(Ref("ConfigMap", name, dc.namespace))):
            stored = read_results(item)
            yield from _parse_summaries(stored.summaries, since)
            if stored.problem:
                notes.append(_describe_unreadable(dc, name, stored.problem))


def _describe_unreadable(dc: Datacenter, name: str, problem: str) -> str:
    patch = json.dumps({"binaryData": None, "metadata": {"annotations": {formats.ANNOTATION: None}}})
    command = f"{kubectl(dc.context, dc.namespace)} patch configmap {shlex.quote(name)} -p {shlex.quote(patch)}"
    return f"{dc.name}: {problem}. It gets no new results. To discard its content, run: {command}"


def _parse_summaries(wires: Iterable[Any], since: float) -> Iterator[Summary]:
    """Yield the summaries that end after ``since``. Raise ValueError if a summary is invalid."""
    for wire in wires:
        try:
            summary = Summary.from_json(wire)
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError("invalid results") from error
        if summary.begin + summary.width_s >= since:
            yield summary
