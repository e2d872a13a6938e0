"""Notice a bad gateway or proxy among several: a peer answers polls promptly, but handshakes with it keep failing."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping

from meshkit.services.expose.pod.peers import RECONNECT_S, PeerReport
from meshkit.services.expose.pod.view import View

PATTERN = r"^cluster\.(to|peer)\..*\.upstream_cx_connect_fail$"

MIN_FAILURES = 3
MIN_GAP_S = 6.0
"""A series needs this many failures, this far apart. The end of a pod or of an outage fails attempts for only 5 s."""

MAX_GAP_S = 60.0
"""The time without failures after which a peer is reliable again."""

SLOW_FACTOR = 2
SLOW_MARGIN_S = 0.1
"""Polls beyond these limits indicate an overload, which shorter attempts would make worse."""


class HandshakeTracker:
    """The length of each peer's series of failures, and the time of its last one."""

    def __init__(self) -> None:
        self._counters = Counter[str]()
        self._series: dict[str, tuple[int, float]] = {}

    def add(
        self, view: View, reports: Mapping[str, PeerReport], counters: Mapping[str, int], now: float
    ) -> frozenset[str]:
        """Add a reading of Envoy's counters, and return the unreliable peers."""
        latest = Counter(counters)
        increases = latest - self._counters
        self._counters = latest
        for cluster, identity in _list_clusters(view).items():
            report = reports.get(identity, PeerReport())
            if increases[f"cluster.{cluster}.upstream_cx_connect_fail"] and not report.problem:
                count, last = self._series.get(identity, (0, -math.inf))
                if now - last >= MIN_GAP_S:
                    self._series[identity] = (count + 1, now)
        self._series = {
            identity: (count, last)
            for identity, (count, last) in self._series.items()
            if now - last < MAX_GAP_S and identity in reports and _is_prompt(reports[identity])
        }
        return frozenset(identity for identity, (count, _) in self._series.items() if count >= MIN_FAILURES)


def _list_clusters(view: View) -> dict[str, str]:
    """Return the peer of each HTTP cluster. The handshake of a TCP port also fails if its application refuses."""
    found = {f"peer.{identity}": identity for identity in view.peers}
    for port in view.imports:
        if port["protocol"] != "tcp":
            found |= {f"to.{port['key']}.{name}": identity for name, identity in port["peers"].items()}
    return found


def _is_prompt(report: PeerReport) -> bool:
    is_slow = report.usual_rtt_s > SLOW_FACTOR * (report.rtt_s or 0) + SLOW_MARGIN_S
    return not is_slow and report.get_silence_s() < RECONNECT_S
