"""Read a cluster's outages repeatedly."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from meshkit.fleet.cluster import Cluster
from meshkit.fleet.session import AnySession
from meshkit.probes.control import outage_records, results
from meshkit.probes.outages.records import Records

ESTIMATES_S = 60.0


class OutageReader:
    """Reads an agent's records. Times without records need all results, so it reads those less often."""

    def __init__(self, session: AnySession, cluster: Cluster, ask: Callable[[str], Any], period_s: float) -> None:
        self._session = session
        self._cluster = cluster
        self._ask = ask
        self._period_s = period_s
        self._estimates = Records()
        self._estimated_at = 0.0

    def read(self, now: float, *, with_estimates: bool) -> Records:
        """Return the records of the period before ``now``."""
        since = now - self._period_s
        recorded = outage_records.ask_agent(self._cluster, self._ask, since)
        if recorded.since <= since or not with_estimates:
            return recorded.records
        if now - self._estimated_at >= ESTIMATES_S:
            self._estimates = results.read_estimates(self._session, self._cluster, since)
            self._estimated_at = now
        return Records.join([recorded.records, self._estimates])
