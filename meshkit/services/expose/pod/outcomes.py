"""Follow how the recent requests of callers have ended, from Envoy's counters."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import NamedTuple

from meshkit.services.expose.pod.counters import GRPC_ERRORS
from meshkit.services.expose.pod.status import Outcomes
from meshkit.services.expose.pod.view import Import

PATTERN = (
    r"^cluster\.(to|overflow)\..*\."
    r"(upstream_rq_(total|completed|5xx|tx_reset|cancelled)|upstream_cx_destroy_with_active_rq|grpc\.\w+)$"
)

UNIMPLEMENTED = 12
"""This gRPC status is no failure here, because servers without a health service return it to a trace."""

MIN_REQUESTS = 10
MIN_PERIOD_S = 10.0
MAX_PERIOD_S = 60.0
"""Recent requests are those of the shortest period between these limits that has MIN_REQUESTS."""


class Period(NamedTuple):
    """The counts between two readings. ``ended`` is the monotonic time of the second reading."""

    ended: float
    started: int
    answered: int
    failed: int
    abandoned: int


class PortHistory:
    """The last minute of an imported port. It starts again when other clusters of Envoy get the requests."""

    def __init__(self) -> None:
        self._clusters: Sequence[str] = ()
        self._periods: tuple[Period, ...] = ()

    def add(self, port: Import, clusters: Sequence[str], increases: Counter[str], refused: Counter[str]) -> None:
        """Add the increases of Envoy's counters, and the refused TCP connections by cluster."""
        now = time.monotonic()
        if clusters != self._clusters:
            self._clusters = clusters
            self._periods = ()
            return

        def count(*names: str) -> int:
            return sum(increases[f"cluster.{cluster}.{name}"] for cluster in clusters for name in names)

        started = count("upstream_rq_total")
        if port["protocol"] == "tcp":
            failed = sum(refused[cluster] for cluster in clusters)
            period = Period(now, started=started, answered=started + failed, failed=failed, abandoned=0)
        else:
            grpc_errors = (f"grpc.{code}" for code in GRPC_ERRORS if code != UNIMPLEMENTED)
            cancelled = count("upstream_rq_cancelled")
            period = Period(
                now,
                started=started + cancelled,
                answered=count("upstream_rq_completed"),
                failed=max(count("upstream_rq_5xx"), count(*grpc_errors)),
                # Envoy resets an HTTP/2 stream, but closes an HTTP/1.1 connection.
                abandoned=count("upstream_rq_tx_reset", "upstream_cx_destroy_with_active_rq") + cancelled,
            )
        self._periods = (period, *(each for each in self._periods if now - each.ended < MAX_PERIOD_S))

    def may_have_failures(self) -> bool:
        """Return whether any request has failed or was abandoned. This is much quicker than ``summarize``."""
        return any(each.failed or each.abandoned for each in self._periods)

    def summarize(self) -> Outcomes:
        """Return the recent outcomes."""
        recent: list[Period] = []
        periods = self._periods
        for period in periods:
            has_enough = sum(each.answered + each.abandoned for each in recent) >= MIN_REQUESTS
            if has_enough and periods[0].ended - period.ended >= MIN_PERIOD_S:
                break
            recent.append(period)
        answered = sum(each.answered for each in recent)
        failed = sum(each.failed for each in recent)
        unanswered = _count_unanswered(recent)
        return Outcomes(requests=max(answered, failed) + unanswered, failed=failed + unanswered, unanswered=unanswered)


def _count_unanswered(periods: Sequence[Period]) -> int:
    """Return the requests that clients have abandoned since the last success. The newest period comes first.

    Clients also abandon streams and long polls, so these count only if nothing has succeeded for MIN_PERIOD_S.
    """
    silent = list(takewhile(lambda each: each.answered <= each.failed, periods))
    if len(silent) < len(periods) and periods[0].ended - periods[len(silent)].ended < MIN_PERIOD_S:
        return 0
    waiting = sum(each.started - each.answered for each in silent)
    return max(0, min(waiting, sum(each.abandoned for each in silent)))


class OutcomeTracker:
    """The histories of all imported ports."""

    def __init__(self) -> None:
        self._histories: Mapping[str, PortHistory] = {}
        self._counters = Counter[str]()
        self._refused = Counter[str]()

    def add(
        self, ports: Sequence[tuple[Import, Sequence[str]]], counters: Mapping[str, int], refused: Counter[str]
    ) -> None:
        """Add a reading. Each port comes with the clusters whose responses reach its callers."""
        increases = Counter(counters) - self._counters
        refusals = refused - self._refused
        self._counters = Counter(counters)
        self._refused = refused
        histories = {port["key"]: self._histories.get(port["key"]) or PortHistory() for port, _ in ports}
        for port, clusters in ports:
            histories[port["key"]].add(port, clusters, increases, refusals)
        self._histories = histories

    def find_failures(self) -> dict[str, Outcomes]:
        """Return the outcomes of the ports with recent failures."""
        found = {key: history.summarize() for key, history in self._histories.items() if history.may_have_failures()}
        return {key: outcomes for key, outcomes in found.items() if outcomes["failed"]}
