"""Define the windows in which an agent stores the counts of real requests, next to the results of its probes.

An exposure has a window only while it gets requests, so idle ones take no space. One further series for each cluster
counts the seconds in which the agent has read all proxies. It tells a time without requests from an unmeasured one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import REQUESTS
from meshkit.probes.reasons import OK
from meshkit.probes.sample import Series

ALL_SERVICES = "all Services"
FAILED = "failed"
MEASURED = "measured_s"
"""Keys of ``Summary.reasons``, whose values add up when windows are merged."""


def create_series(source: str, exposure: str) -> Series:
    """Return the series of a cluster's requests to an exposure. Callers don't care which cluster serves them."""
    return Series(source, destination=exposure, service=exposure, probe=REQUESTS)


def create_counts(source: str, exposure: str, *, requests: int, failed: int) -> Summary:
    """Return a summary of requests. The agent's open window sets its period."""
    return Summary(create_series(source, exposure), 0.0, 0.0, {OK: requests - failed, FAILED: failed})


def create_measured_time(source: str, seconds: int) -> Summary:
    """Return a summary of the time in which all requests of a cluster were counted."""
    return Summary(create_series(source, ALL_SERVICES), 0.0, 0.0, {MEASURED: seconds})


def find_unmeasured_s(windows: Iterable[Summary], begin: float, end: float) -> dict[str, float]:
    """Return the seconds from ``begin`` to ``end`` in which the counts can lack requests, by calling cluster."""
    measured_s = defaultdict[str, float](float)
    for window in windows:
        earlier_s = max(0.0, begin - window.begin)  # the window may have measured only this part
        measured_s[window.series.source] += max(0.0, window.reasons.get(MEASURED, 0) - earlier_s)
    return {source: max(0.0, end - begin - seconds) for source, seconds in measured_s.items()}
