"""Run the faults of a fixed seed with the on-call role."""

import pytest
from benchmarks import run_benchmark


@pytest.mark.lab
@pytest.mark.runs_alone
def test_seeded_faults_are_found_at_their_place(tmp_path):
    arguments = ("--seed=1", "--faults=5", "--clean=2", f"--folder={tmp_path}")
    figures = run_benchmark("bench-partial", tmp_path, *arguments)
    shown = f"{figures}; the cases are in {tmp_path}"
    assert figures["right_place"] >= 4, shown
    assert figures["clean_runs_right"] == 2, shown
    for mistake in ("trace_falsely_healthy", "status_falsely_healthy", "blames_healthy_part", "unanswered"):
        assert figures[mistake] == 0, shown
