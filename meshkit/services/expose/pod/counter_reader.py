"""Poll the counters of Envoy that show reached limits, failing requests and failed connections."""

from __future__ import annotations

import time
from collections import Counter

from meshkit.base.pod.errors import RequestError
from meshkit.services.expose.pod import envoy, handshakes, outcomes, refusals, self_tests
from meshkit.services.expose.pod.names import READY
from meshkit.services.expose.pod.state import SharedState, Snapshot
from meshkit.services.expose.pod.status_report import describe_import
from meshkit.services.expose.pod.view import Import

PATTERN = f"{refusals.PATTERN}|{outcomes.PATTERN}|{self_tests.PATTERN}|{handshakes.PATTERN}"


class CounterReader:
    """Compares each reading with the earlier ones, and records the results."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._refusals = refusals.Refusals()
        self._outcomes = outcomes.OutcomeTracker()
        self._handshakes = handshakes.HandshakeTracker()

    def __call__(self) -> None:
        """Read the counters once."""
        try:
            found = envoy.read_stats(PATTERN, "Counters")
        except RequestError:  # the status page reports an Envoy that doesn't respond
            return
        snapshot = self._state.get()
        ports = [(each, _list_used_clusters(snapshot, each)) for each in snapshot.applied.view.imports]
        self._outcomes.add(ports, found, Counter(snapshot.endings.refused))
        self._state.record(
            limits_reached_at=self._refusals.add(found),
            outcomes=self._outcomes.find_failures(),
            failed_connections=self_tests.count_failed_connections(snapshot.view, found),
        )
        unreliable = self._handshakes.add(snapshot.applied.view, snapshot.peers, found, time.monotonic())
        self._state.update_view(unreliable_peers=unreliable)


def _list_used_clusters(snapshot: Snapshot, port: Import) -> list[str]:
    """Return the clusters whose responses reach a port's callers. Leave out those with a known problem."""
    key = port["key"]
    if snapshot.applied.get_routing(port).spares:
        return [f"overflow.{key}"]
    return [
        f"to.{key}.{name}"
        for name, each in describe_import(snapshot, port).items()
        if each["weight"] and each["state"] == READY and not each["failure"]
    ]
