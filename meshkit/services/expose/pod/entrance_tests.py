"""Keep testing that the namespace's proxies answer new connections. No record shows a call that never arrives."""

from __future__ import annotations

import random
import time

from meshkit.services.expose.pod import hop_connections, hop_tests
from meshkit.services.expose.pod.hop_connections import Target
from meshkit.services.expose.pod.hop_results import Series
from meshkit.services.expose.pod.outcomes import MIN_PERIOD_S
from meshkit.services.expose.pod.state import SharedState

MAX_TARGETS = 3
USUAL_COUNT = 3
DOUBTFUL_COUNT = 20
"""The connections to each target in one round, and after a fault."""


class EntranceTester:
    """Connects to one HTTP port of some ready proxies. A connection to a TCP port would reach the application."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._rounds: list[tuple[float, dict[str, Series]]] = []
        self._answered: set[str] = set()

    def __call__(self) -> None:
        """Run one round, and report the recent rounds if one of them had a fault."""
        targets = self._list_targets()
        chosen = dict(random.sample(list(targets.items()), min(len(targets), MAX_TARGETS)))
        hop_connections.run(list(chosen.values()), spread_s=0)
        # A proxy that has never answered may not have opened a new port yet.
        results = {name: each.series for name, each in chosen.items() if name in self._answered}
        self._answered &= targets.keys()
        self._answered |= {name for name, each in chosen.items() if each.series["times_s"]}
        now = time.monotonic()
        self._rounds = [*((at, each) for at, each in self._rounds if now - at < MIN_PERIOD_S), (now, results)]
        rounds = [each for _, each in self._rounds]
        self._state.record(entrance_tests=rounds if any(map(_has_fault, rounds)) else ())

    def _list_targets(self) -> dict[str, Target]:
        snapshot = self._state.get()
        view = snapshot.applied.view
        ports = [each["listen"] for each in view.imports if each["protocol"] != "tcp"]
        if not ports or not snapshot.has_started or snapshot.withdrawn or snapshot.is_ending:
            return {}
        port = min(ports)
        count = DOUBTFUL_COUNT if snapshot.entrance_tests else USUAL_COUNT
        hosts = [host for host, _ in snapshot.view.find_proxies()]
        return {f"{host}:{port}": Target([(host, port)], hop_tests.HTTP2_PREFACE, count) for host in hosts}


def _has_fault(results: dict[str, Series]) -> bool:
    return any(each["faults"] for each in results.values())
