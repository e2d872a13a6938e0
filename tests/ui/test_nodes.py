"""Test the zones and nodes on the live page."""

from __future__ import annotations

import json

from bench.simulated_nodes import Network, break_node, create_nodes

from fakes.federation import FakeFederation
from meshkit.ui.nodes import NodeReader
from meshkit.ui.overview import create_overview
from meshkit.ui.views.clusters import cluster
from meshkit.ui.views.parts import get_link
from meshkit.ui.world import World

LABELS = {"app": "mesh-probe", "component": "node-collector"}


def read(mesh, world=None):
    """Read the nodes of aks, and return the overview."""
    world = world or World(mesh.federation)
    context = mesh.context()
    world.read("aks", "nodes", 10.0, NodeReader(context, context.get_cluster("aks"), world.now, 60.0).read)
    return create_overview(world)


def add_collector(mesh, body):
    kube = mesh.clusters["aks"]
    metadata = {"name": "collector", "namespace": "consul", "labels": LABELS}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    kube.put({"kind": "Pod", "metadata": metadata, "status": status})
    kube.answer = lambda *_: (200, body)


def test_nodes_are_shown_without_a_schedule():
    page = cluster(read(FakeFederation()), "aks")
    assert "aks-node" in page
    assert "meshkit probe schedule --by node" in page


def test_fault_is_a_problem_until_the_collector_is_unreadable():
    mesh = FakeFederation()
    world = World(mesh.federation)
    add_collector(mesh, json.dumps(Network(create_nodes(9), break_node("aks-2", 1.0)).measure(10.0).as_json()))
    seen = read(mesh, world)
    assert [(each.severity, get_link(each, seen.clusters)) for each in seen.problems if "aks-2" in each.text] == [
        ("error", "/cluster/aks")
    ]
    assert "1 failing" in cluster(seen, "aks")

    add_collector(mesh, "[]")
    seen = read(mesh, world)
    assert not any("aks-2" in each.text for each in seen.problems)
    assert "can't parse the response of the node collector" in [each.text for each in seen.problems]
    assert "This is the state as of" in cluster(seen, "aks")
