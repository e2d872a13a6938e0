"""Test the matrix of clusters in the terminal."""

from __future__ import annotations

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Series
from meshkit.report.probes.probe_text import as_matrix
from report.probe_reports import create_report


def test_cells_show_loss_failures_and_missing_clusters() -> None:
    lossy = Summary(Series("aks", "eks", "", "network"), 0, 1, {"ok": 3, "refused": 1})
    lossy.rtt.add(0.12)
    down = Summary(Series("eks", "aks", "", "network"), 0, 1, {"refused": 4})
    assert list(as_matrix(ProbeReport("", 0, 1, (lossy, down), missing={"gke": "unreachable"}), 80))[:-1] == [
        "FROM \\ TO  aks        eks             gke",
        "aks        -          120 ms ! 25.0%  ?",
        "eks        ✘ refused  -               ?",
        "gke        ?          ?               -",
    ]


def test_wide_matrix_continues_in_blocks() -> None:
    names = [f"cluster-{number}" for number in range(6)]
    lines = list(as_matrix(create_report(names, windows=1), 50))[:-1]
    assert max(map(len, lines)) <= 50
    assert [name for line in lines if line.startswith("FROM") for name in line.split()[3:]] == names
