"""Test ordering datacenters by latency."""

from __future__ import annotations

import json

import pytest

from fakes.federation import FakeFederation
from meshkit.mesh.federation.probe_targets.latency import measure_latencies, order_datacenters
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.sample import Sample, Series

NAMES = ("a", "b", "c")


@pytest.mark.parametrize(
    ("ab", "ac", "bc"), [(10, 20, 30), (10, 30, 20), (20, 10, 30), (30, 10, 20), (20, 30, 10), (30, 20, 10)]
)
def test_each_of_three_callers_gets_the_nearest_datacenter(ab: float, ac: float, bc: float) -> None:
    known = {("a", "b"): ab, ("a", "c"): ac, ("c", "b"): bc}
    order = order_datacenters(NAMES, NAMES, known)
    for caller in NAMES:
        others = [name for name in order if name != caller]
        assert others == sorted(others, key=lambda name: known.get((caller, name)) or known[name, caller])


def test_unreachable_datacenter_comes_last() -> None:
    assert order_datacenters(NAMES, NAMES, {("b", "c"): 0.05})[-1] == "a"


def test_callers_without_the_service_count() -> None:
    known = {("a", "b"): 0.01, ("c", "a"): 0.2, ("c", "b"): 0.1, ("d", "a"): 0.2, ("d", "b"): 0.1}
    assert order_datacenters(("a", "b"), ("a", "b", "c", "d"), known) == ("b", "a")


def test_measure_latencies_reads_results_of_agents(mesh: FakeFederation) -> None:
    for name, other in (("aks", "eks"), ("eks", "aks")):
        summary = Summary(Series(name, other, "x", "network"), 0.0, 1.0)
        summary.add(Sample("ok", rtt_s=0.07))
        lines = [json.dumps({"windows": [summary.as_json()]}).encode(), json.dumps({"end": {}}).encode()]
        mesh.clusters[name].agents.answers = lambda lines=lines: iter(lines)  # type: ignore[misc]
    found = measure_latencies(mesh.context())
    assert found == {("aks", "eks"): pytest.approx(0.07, rel=0.1), ("eks", "aks"): pytest.approx(0.07, rel=0.1)}
