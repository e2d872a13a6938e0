"""Run a short trial with seeded faults."""

import pytest
from benchmarks import run_benchmark
from outages.faults import KINDS
from outages.trial import draw, list_all


@pytest.mark.lab
def test_each_fault_is_recorded(tmp_path):
    figures = run_benchmark("bench-outages", tmp_path)
    assert [bool(each["outages"]) for each in figures["faults"]] == [True, True]
    assert figures["samples"]["with_outages"] > 0
    assert figures["samples"]["disagreements"] == []


def test_seed_repeats_faults_of_all_kinds():
    first, again, other = (draw(seed, 30, ("a", "b"), longest_s=120) for seed in (1, 1, 2))
    assert first == again != other
    assert {each.name for each in list_all(first)} == set(KINDS)
    assert all(15 <= (each.inner or each).seconds <= 120 for each in first)
