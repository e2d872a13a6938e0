"""Read a cluster's outages repeatedly."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.control import agent_reader, outage_records, results
from meshkit.probes.outages.records import Records

ALL_RESULTS_S = 60.0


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
            recorded = outage_records.ask_agent(self._cluster, self._ask, since)
        except agent_reader.NoAgentError:
            return Records.join(self._read_all(now))
        if recorded.since <= since or not with_estimates:
            return recorded.records
        _, estimates = self._read_all(now)
        return Records.join([recorded.records, estimates])

    def _read_all(self, now: float) -> tuple[Records, Records]:
        if now - self._all_read_at >= ALL_RESULTS_S:
            self._all = results.read_outages(self._session, self._cluster, now - self._period_s)
            self._all_read_at = now
        return self._all
