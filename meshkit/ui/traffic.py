"""Read the traffic from a cluster's proxies, and the states of the services that the cluster serves."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.model.exposure import Exposure, Place, split_all
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import readable_state
from meshkit.services.exports import reader
from meshkit.services.expose import proxy_status
from meshkit.services.expose.flows import Flow, merge_flows
from meshkit.services.expose.meter import Meter, read_sample
from meshkit.services.expose.pod.names import READY
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.observer import teams

UNKNOWN = "unknown"
STEPS = 5
"""The number of reads that a rate covers, and after which the list of exposures is read again."""

PAUSE_S = 60.0
"""Seconds without a read after which rates start again, so that they don't average over the pause."""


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
                if identity := readable_state.read_identity(self._context.kube[self._dc.name], self._dc.namespace):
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
            visible = {each.name for each in teams.select_visible(here, self._exposures)}
        except ForbiddenError:
            visible = set()
        places = find_places([each for each in self._exposures if each.name not in visible], self._dc.name)
        return {place.namespace: "your role hides the Services of other teams" for place in places}

    def _read_services(self, stored: Federation) -> tuple[Exposure, ...]:
        self._context = replace(self._context, federation=self._context.federation.with_exposures_of(stored))
        exports = reader.read(self._context, [self._dc])
        self._context.raise_errors(exports.errors, total=1)
        return exports.add_to(self._context).federation.services
