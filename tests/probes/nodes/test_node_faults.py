"""Test which culprit meshkit names, in simulated networks with background loss."""

from __future__ import annotations

from dataclasses import replace

import pytest
from bench.simulated_nodes import Network, break_node, create_nodes

from meshkit.probes.nodes import node_faults, node_report
from meshkit.probes.nodes.node_results import DNS, NOT_READY, PEERS, SILENT, STOPPED, NodeResults

SHARED = (DNS, "eks", "gke")
FIFTY = create_nodes(50)
THREE = [replace(node, pool="", kernel="6.8", image="ubuntu") for node in create_nodes(3)]


def find(nodes, is_broken, loss=1.0, *, by="node", seed=0):
    """Return the faults after a default run. ``is_broken`` takes a node, and a peer or the name of a target."""
    results = Network(nodes, lambda here, there: loss * bool(is_broken(here, there)), seed).measure(10.0)
    return node_faults.find_faults(replace(results, by=by))


def ends(here, there, attribute="name"):
    return {getattr(here, attribute), getattr(there, attribute, "")}


CASES = {
    "aks-2 can't reach eks; the other 49 nodes can": lambda a, b: (a.name, b) == ("aks-2", "eks"),
    "aks-2 can't reach cluster DNS; the other 49 nodes can": lambda a, b: (a.name, b) == ("aks-2", DNS),
    "aks-2 can't reach other nodes, cluster DNS, eks and gke; the other 49 nodes can": lambda a, b: (
        "aks-2" in ends(a, b)
    ),
    "other nodes can't reach aks-2; the other 49 nodes are reachable": lambda _, b: getattr(b, "name", "") == "aks-2",
    "aks-1 and aks-11 can't reach eks; the other 48 nodes can": lambda a, b: (
        a.name in ("aks-1", "aks-11") and b == "eks"
    ),
    "17 nodes can't reach eks; all 17 failing nodes are in zone b; the other 33 nodes can": lambda a, b: (
        (a.zone, b) == ("b", "eks")
    ),
    "17 nodes can't reach other nodes; all 17 failing nodes are in zone b; the other 33 nodes can": lambda a, b: (
        "b" in ends(a, b, "zone") and not isinstance(b, str)
    ),
    "12 nodes can't reach gke; all 12 failing nodes are in node pool pool-3; the other 38 nodes can": lambda a, b: (
        (a.pool, b) == ("pool-3", "gke")
    ),
    "10 nodes can't reach cluster DNS; all 10 failing nodes have kernel 5.15; the other 40 nodes can": lambda a, b: (
        (a.kernel, b) == ("5.15", DNS)
    ),
    "8 nodes can't reach eks; all 8 failing nodes have node image ubuntu-22; the other 42 nodes can": lambda a, b: (
        (a.image, b) == ("ubuntu-22", "eks")
    ),
    "10 nodes can't reach eks; all 10 failing nodes are in zone b (10 of 17 such nodes); the other 40 nodes can": (
        lambda a, b: (a.zone, b) == ("b", "eks") and int(a.name[4:]) < 30
    ),
    "zone a can't reach zone b": lambda a, b: ends(a, b, "zone") == {"a", "b"},
    "zone b can't reach other zones": lambda a, b: ends(a, b, "zone") in ({"a", "b"}, {"b", "c"}),
    "node pool pool-1 can't reach node pool pool-2": lambda a, b: (
        (a.pool, getattr(b, "pool", "")) == ("pool-1", "pool-2")
    ),
    "all 50 nodes can't reach eks": lambda _, b: b == "eks",
    "all 50 nodes can't reach other nodes": lambda _, b: not isinstance(b, str),
}


@pytest.mark.parametrize("text", CASES)
def test_one_fault_names_the_culprit(text):
    assert [fault.text for fault in find(FIFTY, CASES[text])] == [text]


@pytest.mark.parametrize("seed", range(2))
def test_node_with_five_percent_loss_is_found_among_a_thousand(seed):
    """scripts/bench-culprit has 100 such runs."""
    nodes = create_nodes(1000)
    broken = nodes[333 * seed].name
    (fault,) = node_faults.find_faults(Network(nodes, break_node(broken, 0.05), seed).measure(10.0))
    assert (fault.nodes, fault.is_down, fault.alternatives) == ((broken,), False, ())
    assert 0.03 < fault.loss < 0.08


@pytest.mark.parametrize("number", [1, 2, 3, 50])
def test_background_loss_is_no_fault(number):
    assert not any(find(create_nodes(number), lambda *_: False, seed=seed) for seed in range(10))


@pytest.mark.parametrize("loss", [0.03, 0.33, 0.6])
def test_loss_of_all_nodes_accuses_no_single_node(loss):
    for seed in range(3):
        (fault,) = find(create_nodes(100), lambda _, there: there == "eks", loss, seed=seed)
        assert (fault.scope, len(fault.nodes)) == ("cluster", 100)


def test_lossy_zone_is_one_fault():
    (fault,) = find(FIFTY, lambda here, there: "c" in ends(here, there, "zone") and there not in (DNS, "gke"), 0.1)
    assert (fault.scope, fault.name, fault.targets) == ("zone", "c", (PEERS, "eks"))


def test_lossy_nodes_do_not_accuse_the_rest_of_their_zone():
    broken = {node.name for node in FIFTY[1:30:3]}
    (fault,) = find(FIFTY, lambda here, there: broken & ends(here, there) and not isinstance(there, str), 0.1)
    assert (set(fault.nodes), fault.name, fault.group_size) == (broken, "b", 17)


def test_known_culprits_also_account_for_loss_at_shared_targets():
    nodes = create_nodes(150)
    broken = {node.name for node in nodes if int(node.name[4:]) % 11 < 3}
    results = Network(nodes, lambda here, there: 0.2 * bool(broken & ends(here, there))).measure(5.0)
    assert {name for fault in node_faults.find_faults(results) for name in fault.nodes} == broken


def test_dead_node_does_not_hide_a_lossy_one():
    def get_loss(here, there):
        return max(break_node("aks-1", 1.0)(here, there), break_node("aks-2", 0.1)(here, there))

    faults = node_faults.find_faults(Network(FIFTY, get_loss).measure(10.0))
    assert [(fault.nodes, fault.is_down) for fault in faults] == [(("aks-1",), True), (("aks-2",), False)]


def test_groups_with_the_same_nodes_are_both_named():
    nodes = [replace(node, kernel="6.9" if node.pool == "pool-1" else "6.8") for node in FIFTY]
    (fault,) = find(nodes, lambda here, there: (here.pool, there) == ("pool-1", "eks"))
    assert fault.culprit == "node pool pool-1"
    assert fault.remarks[1] == "several explanations fit: the cause can also be kernel 6.9"


@pytest.mark.parametrize(("by", "culprit", "other"), [("node", "aks-1", "zone b"), ("zone", "zone b", "aks-1")])
def test_only_node_of_a_zone_can_be_either(by, culprit, other):
    (fault,) = find(THREE, lambda here, there: (here.name, there) == ("aks-1", "eks"), by=by)
    assert (fault.culprit, fault.alternatives) == (culprit, (other,))


def test_broken_path_accuses_neither_node():
    (fault,) = find(THREE, lambda here, there: ends(here, there) == {"aks-1", "aks-2"})
    assert (fault.text, fault.peers) == ("aks-1 can't reach aks-2", ("aks-2",))
    assert fault.alternatives == ("the path between zone b and zone c",)


def test_two_nodes_cannot_tell_which_is_broken():
    (fault,) = find(THREE[:2], lambda _, there: not isinstance(there, str))
    assert {"aks-0", "aks-1"} <= set(fault.alternatives)


def test_paths_with_a_common_node_are_one_fault():
    nodes = create_nodes(7)
    (fault,) = find(nodes, lambda here, there: ends(here, there) in ({"aks-3", "aks-1"}, {"aks-3", "aks-2"}))
    assert fault.text == "aks-3 can't reach aks-1 and aks-2"


def test_loss_at_dns_and_from_other_clusters_names_the_broken_node():
    def get_loss(here, there):
        return max(break_node("aks-1", 1.0)(here, there), 0.5 * (there == DNS))

    lossy = Network(THREE, lambda _, there: 0.33 * (there == "eks")).measure(10.0)
    own = replace(Network(THREE, get_loss).measure(10.0), cluster="eks")
    first, *others = node_report.create_report([lossy, own]).faults
    assert (first.culprit, first.causes) == ("aks-1", ())
    assert [(fault.targets, fault.causes) for fault in others] == [(("eks",), ("aks-1",)), ((DNS,), ("aks-1",))]


@pytest.mark.parametrize(
    ("change", "is_accused"),
    [
        ({"untested": STOPPED}, False),
        ({"untested": NOT_READY}, False),
        ({"address": "10.9.9.9"}, False),
        ({"untested": SILENT}, True),
    ],
)
def test_only_a_running_agent_can_be_unreachable(change, is_accused):
    results = Network(FIFTY, lambda _, there: float(getattr(there, "name", "") == "aks-0")).measure(10.0)
    faults = node_faults.find_faults(replace(results, nodes=[replace(FIFTY[0], **change), *FIFTY[1:]]))
    assert [fault.nodes for fault in faults] == ([("aks-0",)] if is_accused else [])


def test_only_reporting_node_is_the_first_suspect():
    """The collector's own node is cut off."""
    results = Network(FIFTY, lambda here, there: float("aks-0" in ends(here, there) and there not in SHARED)).measure(
        10
    )
    nodes = [FIFTY[0], *(replace(node, untested=SILENT) for node in FIFTY[1:])]
    (fault,) = node_faults.find_faults(replace(results, nodes=nodes))
    assert fault.text == "aks-0 can't reach other nodes"
    assert "the whole cluster" in fault.alternatives


def test_expected_refusals_are_no_fault():
    results = Network(THREE, lambda _, there: float(there == "eks")).measure(10.0)
    assert not node_faults.find_faults(replace(results, expected={"eks": ["refused"]}))


def test_results_survive_json():
    results = Network(THREE, break_node("aks-1", 0.2), has_latencies=True).measure(10.0)
    assert NodeResults.from_json(results.as_json()) == results
