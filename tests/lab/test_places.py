"""Test how the lab's commands find clusters, zones and nodes."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab import cluster_registry, lab, places, wan
from meshkit.lab.topology import Cluster

CLUSTERS = (Cluster("aks", 1, node_count=4), Cluster("eks", 2, node_count=2), Cluster("gke", 3))


@pytest.mark.parametrize(
    ("name", "nodes"),
    [("aks-2", ["aks-2"]), ("aks-a", ["aks-1", "aks-4"]), ("eks", ["eks-1", "eks-2"]), ("gke", ["gke"])],
)
def test_place_contains_its_nodes(name, nodes):
    assert [node.name for node in places.find(name, CLUSTERS).nodes] == nodes


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("eks-c", "eks has no node or zone 'eks-c', only eks-a, eks-b, eks-1, eks-2"),
        ("aks-0", "aks has no node or zone 'aks-0'"),
        ("gke-1", "the lab has no cluster, zone or node 'gke-1'"),
        ("b", "the lab has no cluster, zone or node 'b'"),
    ],
)
def test_unknown_place_is_refused(name, message):
    with pytest.raises(UsageError, match=message) as raised:
        places.find(name, CLUSTERS)

    assert raised.value.hint.endswith("meshkit lab status")


@pytest.mark.parametrize(
    ("a", "b", "message"),
    [
        ("aks", None, "needs a second end"),
        ("aks-1", "aks-1", "two different ends"),
        ("aks-1", "eks-a", "load balancers are between their clusters"),
        ("aks-a", "aks-4", "the node is in the zone"),
    ],
)
def test_impossible_link_is_refused(a, b, message):
    with pytest.raises(UsageError, match=message):
        places.check_link(places.find(a, CLUSTERS), b and places.find(b, CLUSTERS))


@pytest.mark.parametrize(
    ("cut", "ends", "expected"),
    [
        (("eks", "aks-2"), ("aks-2", "*"), [("aks-2", "eks")]),
        (("aks-2", "eks"), ("aks", "eks"), [("aks-2", "eks")]),
        (("*", "aks-b"), ("aks-2", "eks"), [("aks-b", "*")]),
        (("aks-2", "eks"), ("aks-1", "eks"), []),
        (("aks-2", "eks"), ("eks", "aks-2"), []),
    ],
)
def test_other_cuts_between_the_same_nodes_are_listed(monkeypatch, cut, ends, expected):
    monkeypatch.setattr(wan, "links", lambda: {cut: wan.Link(cut=True), ("aks", "gke"): wan.Link()})
    monkeypatch.setattr(cluster_registry, "list_clusters", lambda: CLUSTERS)

    assert lab.list_other_cuts(*ends) == expected
