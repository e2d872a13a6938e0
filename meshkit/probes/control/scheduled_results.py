"""Collect the results and the outages of scheduled probes from all clusters.

Probe agents return their results and records through the API server. If an agent doesn't answer, its ConfigMaps still
have what it has stored. CronJobs store their results only in ConfigMaps. For times without records of outages, the
episodes are estimated from the windows of results.
"""

from __future__ import annotations

import json
import math
import shlex
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base import denials
from meshkit.base.config.units import format_duration
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.files import formats
from meshkit.base.kubernetes import kubectl
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_config_maps, agent_reader, agent_runs, regions, run_warnings, schedule_release
from meshkit.probes.control.agent_names import PROBE_RELEASE, PROBES_OBJECTS
from meshkit.probes.control.recorded_outages import Recorded, ask_for_records
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.episode_detection import estimate_episodes
from meshkit.probes.outages.outage_grouping import find_outages
from meshkit.probes.outages.outage_records import REQUESTS, Episode, Records
from meshkit.probes.pod import result_store
from meshkit.probes.pod.outages import outage_storage
from meshkit.probes.pod.result_store import read_results
from meshkit.probes.probe import group_expectations
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Series


def read_stored_records(session: AnySession, cluster: Cluster, *, is_running: bool = False) -> Recorded:
    """Return the records in an agent's ConfigMaps. Unless it is running, its lasting episodes count as cut off."""
    stored = {}
    for suffix in (outage_storage.ONGOING, outage_storage.PAST, outage_storage.CHANGES):
        selector = f"{PROBES_OBJECTS},component=results{suffix}"
        for item in session.kube[cluster.name].list("ConfigMap", cluster.namespace, selector=selector):
            stored[item["metadata"]["name"]] = read_results(item, outage_storage.check_line)
    found = outage_storage.Ongoing.parse([line for each in stored.values() for line in each.summaries], now=math.inf)
    if not is_running:
        for episode in found.records.episodes:
            episode.cut_off()
    unreadable = {name: each.problem for name, each in stored.items() if each.problem}
    return Recorded(found.records, found.recorded_since, unreadable)


JOB_RESULTS = f"{PROBE_RELEASE}-results-job-"
"""Start of the names of the ConfigMaps with results of CronJobs."""

STORED_AGE_S = 900.0
"""Seconds after which stored results no longer show the present. By default, agents store them each minute."""


@dataclass
class _ClusterResults:
    """The results of one cluster, with the expected results by series."""

    windows: list[Summary] = field(default_factory=list)
    expected: dict[Series, tuple[str, ...]] = field(default_factory=dict)
    intervals: dict[Series, float] = field(default_factory=dict)
    missing: str = ""
    region: str = ""
    notes: list[str] = field(default_factory=list)
    recorded: Recorded = field(default_factory=Recorded)

    @property
    def probe_windows(self) -> list[Summary]:
        """The windows without the counts of real requests."""
        return [each for each in self.windows if each.series.probe != REQUESTS]

    @property
    def estimates(self) -> list[Episode]:
        """The episodes in those windows that have no records. Only those of an agent without records can last."""
        earlier = (each for each in self.probe_windows if each.begin + each.width_s <= self.recorded.since)
        now = time.time() if self.recorded.since == math.inf else math.inf
        return estimate_episodes(earlier, self.expected, self.intervals, now)


def collect_results(session: AnySession, title: str, since_s: float) -> ProbeReport:
    """Return a report on the results of the last ``since_s`` seconds. ``title`` names the clusters."""
    since = time.time() - since_s
    gathered = session.each(lambda cluster: _read_cluster(session, cluster, since))
    denials.require_none((f"the results of {name}", part.missing) for name, part in gathered.items())
    windows = [summary for part in gathered.values() for summary in part.probe_windows]
    report = agent_runs.create_report(
        title,
        windows,
        {series: texts for part in gathered.values() for series, texts in part.expected.items()},
        began=min((summary.begin for summary in windows), default=since),
        missing={name: part.missing for name, part in gathered.items() if part.missing},
        floors=regions.get_min_rtts({name: part.region for name, part in gathered.items() if part.region}),
        notes=[
            *(note for part in gathered.values() for note in part.notes),
            *run_warnings.describe_found_risks(windows),
        ],
    )
    intervals = {series: each for part in gathered.values() for series, each in part.intervals.items()}
    records = [each for part in gathered.values() for each in (part.recorded.records, Records(part.estimates))]
    outages = tuple(find_outages(Records.join(records), since))
    requests = tuple(each for part in gathered.values() for each in part.windows if each.series.probe == REQUESTS)
    return replace(
        report, ended=since + since_s, period_s=since_s, intervals=intervals, outages=outages, request_windows=requests
    )


def read_outages(session: AnySession, cluster: Cluster, since: float) -> tuple[Records, Records]:
    """Return a cluster's records after ``since``, and the episodes that only its windows show. Read all its results."""
    part = _read_cluster(session, cluster, since)
    return part.recorded.records, Records(part.estimates)


def _read_cluster(session: AnySession, cluster: Cluster, since: float) -> _ClusterResults:
    part = _ClusterResults()
    try:
        _read_agent(session, cluster, since, part)
        part.windows += _read_jobs(session, cluster, since, part.notes)
    except MeshkitError as error:
        part.missing = error.text
        return part
    part.notes += [_describe_unreadable(cluster, *each) for each in part.recorded.unreadable.items()]
    part.notes += [f"{cluster.name}: {text}" for text in part.recorded.problems]
    with suppress(MeshkitError):  # the region is needed only for the minimum round-trip time
        part.region = regions.detect_region(session, cluster)
    try:
        found = schedule_release.read_schedule(session, cluster)
    except MeshkitError as error:
        if denials.is_denial(error):  # the expectations decide the exit code
            part.missing = error.text
        part.notes.append(f"{cluster.name}: results are not compared with the schedule's expectations: {error.text}")
    else:
        part.expected = group_expectations(found.probes if found else ())
        part.intervals = found.intervals if found else {}
    return part


def _read_agent(session: AnySession, cluster: Cluster, since: float, part: _ClusterResults) -> None:
    """Add the agent's windows and outages. If the agent is not ready, add its stored outages and raise the error."""
    if agent_config_maps.is_absent(session, cluster):
        note = "no probe agent is installed, so these are the results of an earlier schedule"
        part.notes.append(f"{cluster.name}: {note}")
        part.windows = _read_stored(session, cluster, since, part.notes)
        part.recorded = read_stored_records(session, cluster)
        return
    try:
        ask = partial(agent_reader.read_page, session, cluster, pod=agent_reader.find_agent_pod(session, cluster))
    except agent_reader.NoAgentError:
        part.recorded = read_stored_records(session, cluster)
        raise
    try:
        answer = ask(f"/results?since={since:.3f}&requests=true")
    except ForbiddenError as error:
        _read_without_agent(session, cluster, since, part, error)
        return
    try:
        part.notes += [_describe_unreadable(cluster, *each) for each in dict(answer.get("unreadable", {})).items()]
        part.windows = list(_parse_summaries(answer["windows"], since))
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise UnreachableError(agent_reader.UNPARSABLE, scope=cluster.name) from error
    try:
        part.recorded = ask_for_records(cluster, ask, since)
    except UnreachableError as error:
        part.notes.append(f"{cluster.name}: outages are only estimated from the results: {error.text}")


def _read_without_agent(
    session: AnySession, cluster: Cluster, since: float, part: _ClusterResults, error: ForbiddenError
) -> None:
    """Add what a running agent has stored, with its age. Raise ``error`` if a schedule's newer results are hidden."""
    part.windows = _read_stored(session, cluster, since, part.notes)
    part.recorded = read_stored_records(session, cluster, is_running=True)
    age_s = time.time() - max((each.begin + each.width_s for each in part.probe_windows), default=-math.inf)
    schedule = schedule_release.read_schedule(session, cluster)
    if schedule and age_s > STORED_AGE_S + min(schedule.intervals.values(), default=0):
        raise error
    if part.windows:
        age = format_duration(max(1, round(age_s)))
        part.notes.append(
            f"{cluster.name}: these results are from the agent's ConfigMaps, and the newest is {age} old. "
            "Newer ones need the permission pods/portforward, or the on-call role"
        )


def _read_stored(session: AnySession, cluster: Cluster, since: float, notes: list[str]) -> list[Summary]:
    """Return the results in an agent's ConfigMaps."""
    levels = {}
    for suffix, width_s in {"": 0.0, **result_store.ROLL_UPS}.items():
        selector = f"{PROBES_OBJECTS},component=results{suffix}"
        items = session.kube[cluster.name].list("ConfigMap", cluster.namespace, selector=selector)
        stored = {item["metadata"]["name"]: read_results(item) for item in items}
        notes += [_describe_unreadable(cluster, name, each.problem) for name, each in stored.items() if each.problem]
        levels[width_s] = result_store.LoadedWindows([window for each in stored.values() for window in each.summaries])
    return list(_parse_summaries(result_store.choose_windows(levels, since, time.time()), since))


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
