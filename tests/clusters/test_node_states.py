"""Test finding lost nodes, and choosing a Consul server on another node."""

from contextlib import ExitStack

import pytest

from fakes.clock import FakeClock
from fakes.kube import FakeCluster
from fakes.nodes import GRACE_S
from meshkit.base.errors import ElectionError, UnreachableError
from meshkit.base.kubernetes import is_ready
from meshkit.base.model.federation_state import LostNode, describe_lost_nodes
from meshkit.clusters.node_states import REMEMBER_S, STALE_S, NodeStates, list_lost_nodes
from meshkit.clusters.wrappers.composition import Guards, guard_kube
from meshkit.mesh.federation.consul_connections import Servers


class Cluster:
    """A cluster whose node N has the pod server-N with the address 10.0.0.N. Server 0 is the first leader."""

    def __init__(self, size=3):
        self.clock = FakeClock()
        self.fake = FakeCluster("aks", self.clock)
        self.nodes = self.fake.nodes
        self.nodes.add(**{f"node-{number}": "abc"[number % 3] for number in range(size)})
        for number in range(size):
            self.put(f"server-{number}", f"node-{number}", f"10.0.0.{number}")
        self.states = NodeStates(self.clock, lambda pod: pod["metadata"]["name"].startswith("server"))
        self.kube = guard_kube(self.fake, "aks", Guards(nodes=self.states))
        self.leader = "10.0.0.0"
        self.requests = []

    def put(self, name, node, address="", **metadata):
        status = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        metadata |= {"name": name, "namespace": "consul"}
        self.fake.put({"kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}, "status": status})

    def list_pods(self):
        return self.kube.list("Pod", "consul")

    def list_lost(self):
        return [node.name for node in list_lost_nodes(self.list_pods())]

    def open_consul(self):
        return Servers(
            "aks",
            clock=self.clock,
            stack=ExitStack(),
            list_pods=self.list_pods,
            connect=lambda pod, _: Server(self, pod),
            doubt_nodes=lambda: self.states.doubt("aks"),
        ).open()

    def elect(self, address, after_s):
        self.clock.at(self.clock.monotonic() + after_s, lambda: setattr(self, "leader", address))


class Server:
    """A Consul client for one pod."""

    def __init__(self, cluster, pod):
        self._cluster = cluster
        self._pod = pod

    def leader(self):
        self._cluster.nodes.require(self._pod, "consul")
        return f"{self._cluster.leader}:8300" if self._cluster.leader else ""

    def policies(self):
        self._cluster.requests.append((self._pod, self.leader()))

    reload = policies


def test_pods_on_silent_node_are_not_ready_and_fail_at_once():
    cluster = Cluster()
    cluster.nodes.stop("node-1")

    assert [is_ready(pod) for pod in cluster.list_pods()] == [True, False, True]
    with pytest.raises(UnreachableError, match="can't reach pod server-1: node node-1 in zone b doesn't respond"):
        cluster.kube.pod_get("server-1", "consul", 80)
    assert cluster.kube.logs("server-1", "consul", "consul") == ""
    assert cluster.list_lost() == ["node-1"]
    assert cluster.nodes.hangs == ["server-1"]


def test_returned_node_is_used_again():
    cluster = Cluster()
    cluster.nodes.stop("node-1")
    cluster.list_pods()
    cluster.nodes.start("node-1")
    cluster.clock.advance(REMEMBER_S)

    assert cluster.list_lost() == []
    assert cluster.kube.loopback_get("server-1", "consul", 80, ()) == []


def test_later_loss_is_found_by_its_lease():
    cluster = Cluster()
    cluster.list_pods()
    cluster.nodes.stop("node-2")
    cluster.clock.advance(STALE_S)

    assert cluster.list_lost() == ["node-2"]


@pytest.mark.parametrize("size", [1, 3])
def test_wrong_clock_accuses_no_node(size):
    cluster = Cluster(size)
    cluster.nodes.skew_s = -3600

    assert cluster.list_lost() == []


def test_failing_port_forwards_to_all_nodes_accuse_no_node(monkeypatch):
    def refuse(*_):
        raise UnreachableError("no agent available")

    cluster = Cluster()
    monkeypatch.setattr(cluster.fake, "loopback_get", refuse)

    assert cluster.list_lost() == []


def test_ending_pod_does_not_accuse_node_that_renews_its_lease():
    cluster = Cluster()
    cluster.put("server-1", "node-1", deletionTimestamp="2026-01-01T00:00:00Z")
    cluster.nodes.stop("node-1")  # the port forward fails, but the Lease is new

    assert all(map(is_ready, cluster.list_pods()))


def test_only_node_is_found_by_its_lease():
    cluster = Cluster(1)
    cluster.nodes.stop("node-0", ago_s=STALE_S)

    assert cluster.list_lost() == ["node-0"]


def test_other_pods_cause_no_tests():
    cluster = Cluster(0)
    for number in range(100):
        cluster.put(f"web-{number}", f"node-{number}")
    cluster.fake.faults.calls = 0

    assert cluster.list_lost() == []
    assert cluster.fake.faults.calls == 1


@pytest.mark.parametrize(("owner", "lost"), [("ReplicaSet", []), ("StatefulSet", ["node-1"])])
def test_terminating_pod_counts_only_if_nothing_replaces_it(owner, lost):
    cluster = Cluster()
    owners = [{"kind": owner, "uid": "1"}]
    cluster.put("server-1", "node-1", deletionTimestamp="2026-01-01T00:00:00Z", ownerReferences=owners)
    cluster.nodes.stop("node-1", ago_s=GRACE_S)

    assert cluster.list_lost() == lost


def test_description_groups_nodes_by_zone_and_limits_names():
    nodes = [LostNode(f"b{number}", "b") for number in range(7)]

    assert describe_lost_nodes([LostNode("a1", "a"), *nodes]) == (
        "node a1 in zone a and nodes b0, b1, b2, b3, b4 and 2 more in zone b don't respond"
    )


def test_consul_client_waits_until_lost_leader_is_replaced():
    cluster = Cluster()
    cluster.nodes.stop("node-0")
    cluster.elect("", after_s=6)
    cluster.elect("10.0.0.2", after_s=15)
    cluster.open_consul().policies()

    assert cluster.requests == [("server-1", "10.0.0.2:8300")]


def test_consul_client_accepts_leader_that_only_api_server_has_lost():
    cluster = Cluster()
    cluster.nodes.stop("node-0")
    cluster.open_consul().policies()

    assert cluster.requests == [("server-1", "10.0.0.0:8300")]


def test_consul_client_names_nodes_without_waiting_if_majority_is_lost():
    cluster = Cluster()
    cluster.nodes.stop("node-0")
    cluster.nodes.stop("node-1")
    cluster.leader = ""

    with pytest.raises(UnreachableError, match="leader yet: node node-0 in zone a and node node-1 in zone b don't"):
        cluster.open_consul()
    assert cluster.clock.sleeps == 0


def test_consul_client_repeats_read_on_other_server():
    cluster = Cluster()
    consul = cluster.open_consul()
    cluster.nodes.stop("node-0")
    cluster.elect("10.0.0.2", after_s=8)
    consul.policies()

    assert cluster.requests == [("server-1", "10.0.0.2:8300")]


def test_consul_client_leaves_repeating_write_to_caller():
    cluster = Cluster()
    consul = cluster.open_consul()
    cluster.nodes.stop("node-0")
    cluster.elect("10.0.0.2", after_s=8)

    with pytest.raises(ElectionError):
        consul.reload()
    assert cluster.requests == []
    consul.reload()
    assert cluster.requests == [("server-1", "10.0.0.2:8300")]
