"""Limit the series and the probes per second of each agent.

Each series needs the agent's memory, and adds labels to Prometheus and a line to every stored time window. Each
CronJob starts pods, and the agent reads its results with a request of its own.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.base.config.config_files import Problem
from meshkit.probes.probe_spec import CRON_JOB_FROM_S, LAYER_PROBES, SERVICE, ProbeSpec

MAX_SERIES = 2500
MAX_JOBS = 200
MAX_PER_SECOND = 1000.0


def problems(wanted: Sequence[ProbeSpec], datacenters: Sequence[str]) -> Iterator[Problem]:
    """Yield a problem for each exceeded limit."""
    for source, (series, per_second) in calculate_load(wanted, datacenters).items():
        if series > MAX_SERIES:
            text = f"{series} series from {source}, but an agent stores at most {MAX_SERIES}"
            yield Problem(("probes",), text, 'select fewer pairs of datacenters with "from" and "to"')
        if per_second > MAX_PER_SECOND:
            text = f"{per_second:.0f} probes per second from {source}, but at most {MAX_PER_SECOND:.0f} are allowed"
            yield Problem(("probes",), text, "use longer intervals, or select fewer pairs of datacenters")
    if (jobs := sum(entry.every_s >= CRON_JOB_FROM_S for entry in wanted)) > MAX_JOBS:
        text = f"{jobs} entries need a CronJob, but at most {MAX_JOBS} are allowed"
        yield Problem(("probes",), text, "use intervals below 5m, which the agent runs")


def calculate_load(wanted: Sequence[ProbeSpec], datacenters: Sequence[str]) -> dict[str, tuple[int, float]]:
    """Return the number of series and of probes per second for each source."""
    load = dict.fromkeys(datacenters, (0, 0.0))
    for entry in wanted:
        for source in entry.sources or datacenters:
            count = _count_series(entry, source, datacenters)
            (series, per_second) = load.get(source, (0, 0.0))
            load[source] = series + count, per_second + count / entry.every_s
    return load


def _count_series(entry: ProbeSpec, source: str, datacenters: Sequence[str]) -> int:
    """Return the number of series that an entry creates in one datacenter."""
    others = sum(destination != source for destination in entry.destinations or datacenters)
    if entry.kind == LAYER_PROBES:
        return len(entry.layers) * others
    if entry.kind == SERVICE:
        return len(entry.destinations) or others
    return 1
