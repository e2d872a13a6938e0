"""Test that ``meshkit probe`` measures the lab's link correctly, on real clusters."""

from __future__ import annotations

import csv
import io
import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import SETTLED_S, Mesh
from lab_clusters import DELAY_S, FIRST, SECOND

from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

RTT_S = 2 * DELAY_S
SLACK_S = 0.035
"""Maximum deviation of a round-trip time in seconds.

The tests run on two busy CPU cores. scripts/bench-probes measures the accuracy.
"""


def links(document: dict[str, Any]) -> dict[tuple[str, str], dict[str, Any]]:
    return {(link["from"], link["to"]): link for link in document["links"]}


@pytest.fixture(scope="module")
def matrix(federated: Mesh) -> dict[str, Any]:
    """Run ``meshkit probe matrix``, and return its JSON output."""
    return dict(json.loads(federated.meshkit("probe", "matrix", "--count", "10", "-o", "json").stdout))


def test_matrix_has_all_pairs_and_layers(matrix: dict[str, Any]) -> None:
    found = links(matrix)
    assert set(found) == {(FIRST, SECOND), (SECOND, FIRST)}
    for link in found.values():
        assert link["layers"] == {"network": True, "gateway": True, "rpc": True, "mesh": True}
        assert link["broken"] == ""


@pytest.mark.runs_alone
def test_network_round_trip_is_twice_link_delay(matrix: dict[str, Any]) -> None:
    for link in links(matrix).values():
        assert RTT_S <= link["network_s"] <= RTT_S + SLACK_S


def test_exit_code_depends_on_expectation(federated: Mesh) -> None:
    """The exit code is 0 if the expectation is met. Otherwise, it is 1, and the output contains the measured value."""
    call = ("probe", "run", FIRST, SECOND, "--layer", "network", "--count", "10", "--expect")
    assert federated.meshkit(*call, "p50<1s, reachable").returncode == 0
    failed = federated.lab.meshkit(*call, "p50<1ms", check=False)
    assert failed.returncode == 1
    assert f"✘ {FIRST} to {SECOND}" in failed.stdout
    assert re.search(r"p50<1ms not met: .*\d ms", failed.stdout)


def test_csv_and_html_are_written(federated: Mesh, tmp_path: Path) -> None:
    file = tmp_path / "report.html"
    call = ("probe", "run", FIRST, SECOND, "--layer", "network", "--count", "5")
    federated.meshkit(*call, "--output", "html", "--write", str(file))
    assert "<html" in file.read_text()
    rows = list(csv.DictReader(io.StringIO(federated.meshkit(*call, "--output", "csv").stdout)))
    assert {row["from"] for row in rows} == {FIRST}
    assert sum(int(row["sent"]) for row in rows) == 5


@pytest.fixture
def scheduled(federated: Mesh, tmp_path: Path) -> Iterator[Mesh]:
    """Apply a schedule from a file, and delete it afterwards."""
    file = tmp_path / "probes.yaml"
    file.write_text("probes:\n- {name: links, layers: [network], every: 200ms, timeout: 1s, expect: p99<1s}\n")
    federated.meshkit("probe", "schedule", "-f", str(file), "--yes")
    yield federated
    federated.meshkit("probe", "schedule", "delete", "--yes")


def test_schedule_is_listed(scheduled: Mesh) -> None:
    assert "links" in scheduled.meshkit("probe", "schedule", "list").stdout


def test_results_of_schedule_are_collected(scheduled: Mesh) -> None:
    """Both agents return results of the scheduled probes."""

    def networks() -> set[tuple[str, str]]:
        collected = scheduled.meshkit("probe", "results", "--since", "10m", "-o", "json", check=False)
        series = json.loads(collected.stdout)["series"]
        return {(one["from"], one["to"]) for one in series if one["probe"] == "network" and one["sent"]}

    wait_until(lambda: len(networks()) == 2, SETTLED_S, "both agents have results")


def test_wrong_arguments_are_rejected_with_suggestion(federated: Mesh) -> None:
    """The name of an unknown datacenter is rejected before meshkit contacts a cluster."""
    failed = federated.lab.meshkit("probe", "run", f"{FIRST}x", SECOND, check=False)
    assert (failed.returncode, failed.stdout) == (2, "")
    assert f"did you mean {FIRST}?" in failed.stderr
