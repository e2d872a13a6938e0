"""Test the reports of probes from every node."""

from __future__ import annotations

import csv
import json
from dataclasses import replace
from xml.etree import ElementTree as ET

import pytest
from bench.simulated_nodes import Network, break_node, create_nodes

from meshkit.probes.nodes.node_report import create_report
from meshkit.probes.nodes.node_results import Node
from meshkit.report.html.node_page import as_html
from meshkit.report.probes import node_formats

TEXT = "aks-2 can't reach other nodes, cluster DNS, eks and gke; the other 29 nodes can"
WINDOWS = Node("<windows>", "a", untested="not_linux")


def measure(loss, *others):
    results = Network(create_nodes(30), break_node("aks-2", loss), has_latencies=True).measure(10.0)
    return replace(results, nodes=[*results.nodes, *others])


@pytest.fixture(scope="module")
def broken():
    return create_report([measure(1.0, WINDOWS)])


def test_text_has_the_worst_rows_and_the_culprit(broken):
    lines = node_formats.as_text(broken).splitlines()
    assert lines[1].split() == ["aks-2", "c", "down", "down", "down", "down"]
    assert lines[13:] == [
        "18 more nodes; to list all, use --output csv",
        "",
        f"✘ aks: {TEXT}",
        "  the connection attempt timed out",
        "~ aks: not tested: <windows>: the agent needs Linux",
    ]
    assert len(node_formats.as_text(broken, details=True).splitlines()) == 35


def test_zones_form_a_matrix():
    head, *rows = node_formats.as_text(create_report([measure(0.0)], "zone")).splitlines()
    assert " ".join(head.split()) == "ZONE OF AKS ZONE A ZONE B ZONE C CLUSTER DNS EKS GKE"
    assert (sorted(row[0] for row in rows[:3]), rows[-1]) == (
        list("abc"),
        "✔ aks: found no fault on 30 nodes in 3 zones",
    )


def test_other_formats_contain_the_fault(broken):
    data = json.loads(json.dumps(node_formats.as_json(broken)))
    assert (data["succeeded"], data["complete"], [fault["text"] for fault in data["faults"]]) == (False, True, [TEXT])
    suite = ET.fromstring(node_formats.as_junit(broken))[0]  # noqa: S314 - meshkit's own output
    assert [suite.get(name) for name in ("tests", "failures", "skipped")] == ["31", "1", "1"]
    rows = list(csv.DictReader(node_formats.as_csv(broken).splitlines()))
    assert (len(rows), {row["name"] for row in rows if row["loss"] == "1"}) == (120, {"aks-2"})
    assert "the other 29 nodes can" in as_html(broken)
    assert "<windows>" not in as_html(broken)


@pytest.mark.parametrize("by", ["node", "zone"])
def test_expectations_decide_instead_of_faults(by):
    assert not create_report([measure(0.2)], by).succeeded
    assert create_report([measure(0.2)], by, ["loss<50%"]).succeeded


@pytest.mark.parametrize("by", ["node", "zone"])
@pytest.mark.parametrize(
    ("loss", "conditions", "succeeded"),
    [
        (0.0, [], True),
        (0.0, ["p50<1us"], False),
        (0.2, [], False),
        (0.2, ["p50<10s"], False),
        (0.2, ["loss<0.1%"], False),
        (0.2, ["p50<10s, loss<50%"], True),
    ],
)
def test_formats_agree(by, loss, conditions, succeeded):
    outcome = create_report([measure(loss)], by, conditions)
    assert outcome.succeeded == node_formats.as_json(outcome)["succeeded"] == succeeded
    assert ("✘" not in node_formats.as_text(outcome)) == succeeded
    assert ("✘" not in as_html(outcome).partition("<body")[2]) == succeeded
    assert ("<failure" not in node_formats.as_junit(outcome)) == succeeded
    assert all(not row["unmet"] for row in csv.DictReader(node_formats.as_csv(outcome).splitlines())) == succeeded


def test_peers_of_a_broken_node_meet_expectations():
    lines = list(node_formats.describe_unmet(create_report([measure(1.0)], "node", ["loss<10%"])))
    assert [line.split()[:3] for line in lines] == [["aks:", "aks-2", "to"]] * 4


def test_lost_zone_is_named_and_makes_the_result_incomplete():
    outcome = create_report([measure(0.0, *(Node(name, "d", untested="not_ready") for name in "xy"))])
    assert (outcome.has_failures, outcome.succeeded) == (False, False)
    assert node_formats.as_text(outcome).endswith("? aks: not tested: x and y (all of zone d): the node is not ready")
