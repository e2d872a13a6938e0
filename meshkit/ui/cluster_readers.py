"""Read the parts of the page's data that depend on earlier reads: traffic, exposures, access, outages and nodes.

The watchers call each reader repeatedly. A reader remembers enough to compute rates, or to repeat an expensive read
less often than a cheap one. The page can run for days, so the readers also find the exposures that were created
after its start.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any

from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Event, Note, Observer
from meshkit.base.model.exposure import Exposure, Place, split_all
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.grants import Grant
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import examine_exposures
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader, recorded_outages, scheduled_results
from meshkit.probes.node_control import collector_reader, node_selection
from meshkit.probes.nodes import node_report
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.nodes.node_results import NODE
from meshkit.probes.outages.outage_records import Records
from meshkit.services.access import access_reader
from meshkit.services.exports import export_reader
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import READY
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.expose.traffic_flows import Flow, merge_flows
from meshkit.services.expose.traffic_meter import Meter, read_sample
from meshkit.services.observer import team_visibility

UNKNOWN = "unknown"
STEPS = 5
"""The number of reads that a rate covers, and after which the list of exposures is read again."""

PAUSE_S = 60.0
"""Seconds without a read after which rates start again, so that they don't average over the pause."""

ALL_RESULTS_S = 60.0

READ_PER_S = 20.0
"""Nodes whose results the page reads per second, on average."""


@dataclass(frozen=True)
class ClusterTraffic:
    """The flows from a cluster, the states of its own services, and why namespaces could not be read."""

    flows: tuple[Flow, ...] = ()
    services: Mapping[str, str] = field(default_factory=dict)
    missing: Mapping[str, str] = field(default_factory=dict)


class TrafficReader:
    """Reads one cluster. It also finds the exposures that were created after the page's start."""

    def __init__(self, context: Context, dc: Datacenter) -> None:
        self._context = context
        self._dc = dc
        self._exposures = context.federation.services
        self._meters: dict[Place, Meter] = {}
        self._hidden: dict[str, str] = {}
        self._reads = 0
        self._read_at = 0.0

    def read(self) -> ClusterTraffic:
        """Return the current traffic. Errors are part of the result."""
        if self._reads % STEPS == 0:
            with suppress(MeshkitError):  # keep the last known exposures
                if identity := shared_state.read_identity(self._context.kube[self._dc.name], self._dc.namespace):
                    self._exposures = self._read_services(identity.federation)
            self._hidden = self._find_hidden()
        places = find_places(self._exposures, self._dc.name)
        calls = {place: partial(read_sample, self._context, place) for place in places}
        samples, errors = call_all(calls, proxy_status.TIMEOUT_S)
        now = self._context.clock.monotonic()
        kept = self._meters if now - self._read_at < PAUSE_S else {}
        self._meters = {place: kept.get(place) or Meter(STEPS) for place in samples}
        self._reads = 0 if errors else self._reads + 1
        self._read_at = now
        served = [each for each in split_all(self._exposures) if self._dc.name in each.datacenters]
        services = {each.traffic_name: UNKNOWN for each in served}
        names = {each.get_key(port): each.traffic_name for each in served for port in each.ports}
        missing = self._hidden | {place.namespace: error.text for place, error in errors.items()}
        for place, sample in samples.items():
            self._meters[place].add(sample)
            if sample.problems:
                missing[place.namespace] = min(sample.problems.values())
            for key, state in (each for reading in sample.readings.values() for each in reading.exports.items()):
                if services.get(name := names.get(key, key.partition(".")[0])) in (UNKNOWN, READY):
                    services[name] = state
        hidden = {each.name for each in self._context.federation.controllers}
        flows = (flow for meter in self._meters.values() for flow in meter.get_flows() if flow.service not in hidden)
        return ClusterTraffic(merge_flows(flows), services, missing)

    def _find_hidden(self) -> dict[str, str]:
        """Return a reason for each namespace whose proxies have Services that a team's role hides."""
        here = replace(self._context, federation=replace(self._context.federation, datacenters=(self._dc,)))
        try:
            visible = {each.name for each in team_visibility.select_visible(here, self._exposures)}
        except ForbiddenError:
            visible = set()
        places = find_places([each for each in self._exposures if each.name not in visible], self._dc.name)
        return {place.namespace: "your role hides the Services of other teams" for place in places}

    def _read_services(self, stored: Federation) -> tuple[Exposure, ...]:
        self._context = replace(self._context, federation=self._context.federation.with_exposures_of(stored))
        exports = export_reader.read(self._context, [self._dc])
        self._context.raise_errors(exports.errors, total=1)
        return exports.add_to(self._context).federation.services


def read_exposures(context: Context) -> ExposureSummary:
    """Return the current issues of all exposures."""
    return examine_exposures(update_exposures(context))


@dataclass(frozen=True)
class AccessTable:
    """The rows of ``meshkit intentions``, with its notes about what could not be read."""

    grants: Sequence[Grant]
    notes: Sequence[str] = ()


def read_access(context: Context) -> AccessTable:
    """Return who may call what."""
    notes: list[str] = []
    grants = access_reader.list_grants(replace(update_exposures(context), observe=collect_notes(notes)))
    return AccessTable(grants, notes)


def collect_notes(notes: list[str]) -> Observer:
    """Return an observer that appends the text of each note to a list."""

    def observe(event: Event) -> None:
        if isinstance(event, Note):
            notes.append(f"{event.scope}: {event.text}" if event.scope else event.text)

    return observe


def update_exposures(context: Context) -> Context:
    """Update the state from the clusters, and return a context with its exposures.

    The update also gives the page's other threads the new token and CA after a rotation.
    """
    if known := context.state.identity():
        try:
            shown = replace(known, federation=context.federation)
            shared_state.refresh(context.state, shown, lambda dc: context.kube[dc.name], find_contexts=dict)
            shared_state.use_public_copy(context.state, shown, lambda dc: context.kube[dc.name])
        except MeshkitError as error:  # keep the last known state, unless it would stay outdated
            denials.raise_first([error])
    return add_new_exposures(context)


def add_new_exposures(context: Context) -> Context:
    """Return a context with the exposures of the last update."""
    stored = current.federation if (current := context.state.identity()) else context.federation
    federation = context.federation.with_exposures_of(stored)
    return replace(context, federation=federation)


class OutageReader:
    """Reads an agent's records. Times without records need all results, so it reads those less often."""

    def __init__(self, session: AnySession, cluster: Cluster, ask: Callable[[str], Any], period_s: float) -> None:
        self._session = session
        self._cluster = cluster
        self._ask = ask
        self._period_s = period_s
        self._all = Records(), Records()
        self._all_read_at = 0.0

    def read(self, now: float, *, with_estimates: bool) -> Records:
        """Return the records of the period before ``now``. Without a ready agent, return the stored ones."""
        since = now - self._period_s
        try:
            recorded = recorded_outages.ask_for_records(self._cluster, self._ask, since)
        except agent_reader.NoAgentError:
            return Records.join(self._read_all(now))
        if recorded.since <= since or not with_estimates:
            return recorded.records
        _, estimates = self._read_all(now)
        return Records.join([recorded.records, estimates])

    def _read_all(self, now: float) -> tuple[Records, Records]:
        if now - self._all_read_at >= ALL_RESULTS_S:
            self._all = scheduled_results.read_outages(self._session, self._cluster, now - self._period_s)
            self._all_read_at = now
        return self._all


class NodeReader:
    """Reads a cluster's collector. Without one, it lists only the nodes, at most once in ``list_s`` seconds."""

    def __init__(self, session: AnySession, cluster: Cluster, now: Callable[[], float], list_s: float) -> None:
        self._session = session
        self._cluster = cluster
        self._now = now
        self._list_s = list_s
        self._last = NodeReport(NODE, {})
        self._due = -math.inf

    def read(self) -> NodeReport:
        """Return a report with this cluster only."""
        if self._now() >= self._due:
            if results := collector_reader.read_results(self._session, self._cluster):
                self._last = node_report.create_report([results], results.by)
                self._due = self._now() + len(results.nodes) / READ_PER_S
            else:
                nodes = node_selection.read_nodes(self._session, self._cluster)
                self._last = NodeReport(NODE, {self._cluster.name: tuple(nodes)})
                self._due = self._now() + self._list_s
        return self._last
