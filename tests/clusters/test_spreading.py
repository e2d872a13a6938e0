"""Test finding replicas that share a node or a zone."""

import pytest

from fakes.kube import FakeCluster
from meshkit.clusters import spreading
from meshkit.clusters.backends.client_protocols import Ref

ZONE = "topology.kubernetes.io/zone"
TAINT = {"key": "gpu", "value": "yes", "effect": "NoSchedule"}


def create_cluster(**zones):
    cluster = FakeCluster()
    cluster.nodes.add(**zones)
    return cluster


def require(key, *values):
    return {"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": list(values)}]}]}


def find(cluster, *nodes, group="gateways", lost=(), ready="True", **spec):
    pods = [
        {
            "metadata": {"name": f"pod-{number}", "namespace": "consul"},
            "spec": {"nodeName": node, **spec},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        }
        for number, node in enumerate(nodes)
    ]
    return spreading.read_nodes(cluster, lost).find_crowding(group, pods)


@pytest.mark.parametrize(
    ("zones", "nodes", "expected"),
    [
        ({"a1": "a", "b1": "b"}, ["a1", "a1"], ("node", "a1")),
        ({"a1": "a", "a2": "a", "b1": "b"}, ["a1", "a2"], ("zone", "a")),
        ({"a1": "", "a2": ""}, ["a1", "a1"], ("node", "a1")),
        ({"a1": "a", "a2": "a", "a3": "a"}, ["a1", "a2"], None),
        ({"a1": "", "a2": "", "b1": "b"}, ["a1", "a2"], None),
        ({"a1": "a", "b1": "b", "c1": "c"}, ["a1", "b1"], None),
        ({"a1": "a", "b1": "b"}, ["a1"], None),
        ({"a1": "a", "b1": "b"}, ["a1", ""], None),
        ({"a1": "a"}, ["a1", "a1"], None),
    ],
)
def test_crowding_needs_several_replicas_and_another_place(zones, nodes, expected):
    found = find(create_cluster(**zones), *nodes)

    assert (found and (found.domain, found.name)) == expected


@pytest.mark.parametrize(
    ("change", "spec", "is_usable"),
    [
        ({"spec": {"unschedulable": True}}, {}, False),
        ({"spec": {"taints": [TAINT]}}, {}, False),
        ({"spec": {"taints": [TAINT]}}, {"tolerations": [{"key": "gpu", "value": "no"}]}, False),
        ({"spec": {"taints": [TAINT]}}, {"tolerations": [{"key": "gpu", "value": "yes"}]}, True),
        ({"spec": {"taints": [TAINT]}}, {"tolerations": [{"operator": "Exists"}]}, True),
        ({"spec": {"taints": [TAINT | {"effect": "PreferNoSchedule"}]}}, {}, True),
        ({"metadata": {"labels": {"kubernetes.io/os": "windows"}}}, {}, False),
        ({}, {"nodeSelector": {ZONE: "a"}}, False),
        (
            {},
            {"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": require(ZONE, "a")}}},
            False,
        ),
    ],
)
def test_only_usable_nodes_count(change, spec, is_usable):
    cluster = create_cluster(a1="a", b1="b")
    cluster.patch(Ref("Node", "b1"), change)

    assert bool(find(cluster, "a1", "a1", **spec)) is is_usable


def test_lost_and_unready_nodes_do_not_count():
    cluster = create_cluster(a1="a", b1="b", c1="c")
    cluster.nodes.stop("b1", ago_s=60)

    assert find(cluster, "a1", "a1", lost={"c1"}) is None


@pytest.mark.parametrize("may_read", [True, False])
@pytest.mark.parametrize(("other_zone", "claims"), [("b", ("data",)), ("a", ())])
def test_zonal_volume_must_go_only_if_server_changes_zone(other_zone, claims, may_read):
    cluster = create_cluster(a1="a", other=other_zone)
    metadata = {"name": "data", "namespace": "consul"}
    cluster.put({"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {"volumeName": "disk"}})
    spec = {"nodeAffinity": {"required": require(ZONE, "a")}}
    cluster.put({"kind": "PersistentVolume", "metadata": {"name": "disk"}, "spec": spec})
    if not may_read:
        cluster.faults.forbid("get", "persistentvolumes")
    volumes = [{"persistentVolumeClaim": {"claimName": "data"}}, {"secret": {}}]
    found = find(cluster, "a1", "a1", "a1", group="servers", volumes=volumes)

    assert (found.pod, found.claims) == ("pod-2", claims)


@pytest.mark.parametrize(("replicas", "ready"), [(2, "True"), (3, "False")])
def test_server_does_not_move_if_quorum_depends_on_it(replicas, ready):
    found = find(create_cluster(a1="a", b1="b"), *["a1"] * replicas, group="servers", ready=ready)

    assert (found.name, found.pod) == ("a1", "")
