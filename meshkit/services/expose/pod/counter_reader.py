"""Poll the counters of Envoy and the relay that show reached limits, failing requests and failed connections."""

from __future__ import annotations

import time
from collections import Counter

from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod import (
    detours,
    envoy_control,
    recent_outcomes,
    relay_control,
    self_tests,
    traffic_counters,
)
from meshkit.services.expose.pod.agent_state import SharedState, Snapshot
from meshkit.services.expose.pod.health_pages import describe_import
from meshkit.services.expose.pod.proxy_names import READY, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import Import
from meshkit.services.expose.pod.request_recorder import Recorder

PATTERN = f"{traffic_counters.REFUSAL_PATTERN}|{self_tests.PATTERN}|{detours.HANDSHAKE_PATTERN}"


class CounterReader:
    """Compares each reading with the earlier ones, and records the results."""

    def __init__(self, state: SharedState, recorder: Recorder) -> None:
        self._recorder = recorder
        self._state = state
        self._refusals = traffic_counters.Refusals()
        self._outcomes = recent_outcomes.OutcomeTracker(time.monotonic())
        self._handshakes = detours.HandshakeTracker()

    def __call__(self) -> None:
        """Read the counters once."""
        try:
            found = Counter(envoy_control.read_stats(PATTERN, "Counters"))
        except RequestError:  # the status page reports an Envoy that doesn't respond
            return
        relay = relay_control.read_counters()
        found.update(relay["events"])
        opened = {name: each["requests"] for name, each in relay["tallies"].items()}
        snapshot = self._state.get()
        ports = [(each, _list_used_datacenters(snapshot, each)) for each in snapshot.applied.view.imports]
        results = self._recorder.take_results()
        self._outcomes.add(ports, results, opened, time.monotonic())
        self._state.record(
            limits_reached_at=self._refusals.add(found),
            outcomes=self._outcomes.summarize(),
            failures=self._outcomes.find_failures(),
            differing_pods=self._recorder.find_differing_pods(),
            abandoned=_count_abandoned(snapshot, results),
            failed_connections=self_tests.count_failed_connections(snapshot.view, found),
        )
        unreliable = self._handshakes.add(snapshot.applied.view, snapshot.peers, found, time.monotonic())
        self._state.update_view(unreliable_peers=unreliable)


def _count_abandoned(snapshot: Snapshot, results: recent_outcomes.Results) -> Counter[tuple[str, str]]:
    """Return the new totals. A request whose datacenter is unknown counts for the first chosen one."""
    totals = Counter({name: count for name, count in snapshot.abandoned.items() if name[0] in snapshot.view.keys})
    for key, counts in results.items():
        routing = snapshot.applied.routings.get(key)
        chosen = next(iter(routing.weights), "") if routing else ""
        for result, count in counts.items():
            if result.outcome != "abandoned":
                continue
            if result.side == "serving":  # a gate must also see a response that stalls after its headers
                totals[key, ""] += count
            elif not result.status and (datacenter := result.datacenter or chosen):
                totals[key, datacenter] += count
    return totals


def _list_used_datacenters(snapshot: Snapshot, port: Import) -> list[str]:
    """Return the datacenters whose responses reach a port's callers.

    Leave out those that report a problem themselves. Unreachable ones count, because a partial fault makes them flap.
    """
    if snapshot.applied.get_routing(port).spares:
        return list(port["peers"])
    return [
        name
        for name, each in describe_import(snapshot, port).items()
        if each["weight"] and each["state"] in (READY, UNREACHABLE) and not each["failure"]
    ]
