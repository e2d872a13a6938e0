"""Measure the latency between all datacenters, and order datacenters by latency."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.probes.control import agent_runs
from meshkit.probes.control.agent_runs import RunLength
from meshkit.probes.evaluation.connection_layers import NETWORK
from meshkit.probes.evaluation.probe_summary import merge_summaries
from meshkit.probes.probe_spec import ProbeSpec

SPEC = ProbeSpec("latency", layers=(NETWORK,), every_s=0.2, timeout_s=2.0)
COUNT = 7
"""The number of probes for each pair of datacenters. The median of their results ignores a few slow probes."""

UNKNOWN_S = 10.0
"""The latency in seconds that is assumed for pairs without a measurement, so that these pairs come last."""

Latencies = Mapping[tuple[str, str], float]


def measure_latencies(context: Context) -> Latencies:
    """Return the median round-trip time in seconds for each pair of datacenters that can reach each other."""
    plan = mesh_runs.resolve_probes(context, (SPEC,))
    windows, _ = agent_runs.collect_windows(context, plan, RunLength(COUNT))
    medians = {(s.source, s.destination): found.rtt.quantile(0.5) for s, found in merge_summaries(windows).items()}
    return {pair: median for pair, median in medians.items() if median is not None}


def order_datacenters(names: Sequence[str], callers: Sequence[str], latencies: Latencies) -> tuple[str, ...]:
    """Return datacenters in the order in which requests should try them.

    Consul stores one order for all callers, and each caller skips its own datacenter. So callers in the first
    datacenter use the second datacenter, and all other callers use the first datacenter. With up to three datacenters,
    every caller uses the nearest datacenter.
    """

    def get(source: str, target: str) -> float:
        return latencies.get((source, target), latencies.get((target, source), UNKNOWN_S))

    def get_cost(first: str) -> float:
        second = min((get(first, name) for name in names if name != first), default=0.0)
        return second + sum(get(caller, first) for caller in callers if caller != first)

    first = min(names, key=get_cost)
    return (first, *sorted((name for name in names if name != first), key=lambda name: get(first, name)))
