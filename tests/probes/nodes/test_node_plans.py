"""Test that the probes of nodes grow linearly, and reach every node."""

from __future__ import annotations

from collections import Counter

import pytest
from bench.simulated_nodes import GATEWAYS, create_nodes

from meshkit.probes.node_control import node_selection
from meshkit.probes.nodes import node_plans
from meshkit.probes.probe_spec import ProbeSpec


@pytest.mark.parametrize("number", [2, 7, 8, 100, 1000])
def test_each_node_has_few_peers_and_is_a_peer(number):
    nodes = create_nodes(number)
    peers = node_plans.choose_peers(nodes)
    incoming = Counter(peer.name for found in peers.values() for peer in found)
    assert all(1 <= len(peers[node.name]) <= 6 and 1 <= incoming[node.name] <= 6 for node in nodes)
    assert not any(node in peers[node.name] for node in nodes)


def test_all_pairs_of_zones_are_probed():
    nodes = create_nodes(12)
    peers = node_plans.choose_peers(nodes)
    assert len({(node.zone, peer.zone) for node in nodes for peer in peers[node.name]}) == 9


def test_new_node_changes_the_peers_of_few_others():
    before, after = (node_plans.choose_peers(create_nodes(number)) for number in (200, 201))
    assert sum(before[name] != after[name] for name in before) <= 6


@pytest.mark.parametrize(("number", "rate"), [(10, 100), (50, 500), (1000, 500)])
def test_shared_target_gets_a_limited_rate(number, rate):
    nodes = create_nodes(number)
    addresses = GATEWAYS | {"eks": [("192.0.2.1", 9180), ("192.0.2.3", 9180)]}
    plan = node_plans.NodePlan(
        nodes, node_selection.create_templates(ProbeSpec("layers", every_s=0.1), "aks", addresses)
    )
    probes = [probe for node in nodes for probe in plan.list_probes(node.name)]
    for name in ("cluster DNS", "eks", "gke"):
        assert sum(1 / probe.interval_s for probe in probes if probe.series.destination == name) == pytest.approx(rate)


def test_run_on_many_nodes_lasts_until_each_has_enough_probes():
    assert [node_plans.get_duration_s(10.0, 0.1, senders) for senders in (1000, 5000)] == [10.0, 50.0]
