"""Test the commands with a lost node, and the warnings about replicas that are not spread."""

import json

import pytest

from fakes.federation import described
from fakes.nodes import GRACE_S
from fakes.proxies import FakeProxies
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.node_loss import NodeLostError

LOST = "aks: node one in zone a doesn't respond"
PERIODS = pytest.mark.parametrize("ago_s", [1.0, GRACE_S], ids=["before Kubernetes notices", "NotReady"])


@pytest.fixture
def aks(world):
    """Return a federated cluster with three zones. The first pod of each workload runs on node one."""
    cluster = world.clusters["aks"]
    cluster.nodes.add(one="a", two="b", three="c")
    world.federation = described(servers=3, gateways=2)
    runner.run(world.context())
    return cluster


@pytest.fixture
def exposed(world, aks, meshkit):
    FakeProxies(world)
    result = meshkit("expose", "aks/shop/backend", "eks/shop/backend", "--as", "api", "--to", "aks/web")
    assert result.code == 0, result.err
    return aks


def stop(cluster, node="one", ago_s=0.0):
    cluster.nodes.stop(node, ago_s=ago_s)
    settle(cluster)


def settle(cluster):
    for kind in ("StatefulSet", "Deployment"):
        cluster.settle(kind, "", "")


def check(meshkit):
    return {each["code"]: each for each in json.loads(meshkit("check", "-o", "json").out)}


def get_restart(cluster):
    template = cluster.find(Ref("StatefulSet", "consul-server", "consul"))["spec"]["template"]
    return template["metadata"].get("annotations", {}).get(mesh_workloads.RESTART_ANNOTATION)


@PERIODS
def test_status_names_zone_and_keeps_links_healthy(aks, meshkit, ago_s):
    stop(aks, ago_s=ago_s)
    result = meshkit("status", "-o", "json")
    found = json.loads(result.out)
    here = found["datacenters"][0]

    assert result.code == 1
    assert [(each["name"], each["zone"], each["not_ready"]) for each in here["lost_nodes"]] == [
        ("one", "a", ago_s == GRACE_S)
    ]
    assert [each["healthy"] for each in here["servers"]] == [False, True, True]
    assert here["gateway"]["ready"] == 1
    assert all(link["healthy"] for link in found["links"])
    assert f"✘ {LOST} (pods: consul-mesh-gateway-" in meshkit("status").out


@PERIODS
def test_check_names_zone_and_passes_after_return(exposed, meshkit, ago_s):
    stop(exposed, ago_s=ago_s)
    found = check(meshkit)

    assert found["node_not_responding"]["detail"].startswith(LOST)
    assert found["node_not_responding"]["hint"].endswith("kubectl --context aks describe node one")
    assert [code for code, each in found.items() if each["verdict"] in ("fail", "skip")] == [
        "node_not_responding",
        "server_not_ready",
        "gateway_not_ready",
    ]
    exposed.nodes.start("one")
    settle(exposed)
    assert meshkit("check").code == 0


@PERIODS
def test_trace_and_drain_use_other_proxies(exposed, meshkit, ago_s):
    stop(exposed, ago_s=ago_s)
    traced = json.loads(meshkit("trace", "aks/web", "aks/shop/api", "-o", "json").out)

    assert (traced["verdict"], traced["cause"]["code"]) == ("degraded", "node_lost")
    assert traced["cause"]["evidence"].startswith(LOST)
    for command in ("drain", "undrain"):
        result = meshkit(command, "aks")
        assert result.code == 0, result.err
        assert "node one in zone a doesn't respond" in result.err


@PERIODS
def test_user_without_access_to_nodes_loses_only_zone(exposed, meshkit, ago_s):
    exposed.faults.denied |= {("get", "nodes"), ("list", "nodes"), ("get", "leases")}
    stop(exposed, ago_s=ago_s)
    found = check(meshkit)

    assert found["node_not_responding"]["detail"].startswith("aks: node one doesn't respond")
    assert "skip" not in {each["verdict"] for each in found.values()}
    assert meshkit("drain", "aks").code == 0


def test_check_leaves_out_spreading_without_access_to_nodes(world, aks, meshkit):
    assert check(meshkit)["servers_not_spread"]["verdict"] == "pass"
    for cluster in (aks, world.clusters["eks"]):
        cluster.faults.forbid("list", "nodes")

    assert "servers_not_spread" not in check(meshkit)
    assert meshkit("check").code == 0


def test_check_warns_about_replicas_on_one_node(exposed, meshkit):
    exposed.nodes.placed = {pod["metadata"]["name"]: "two" for pod in exposed.every("Pod")}
    settle(exposed)
    found = check(meshkit)

    assert found["servers_not_spread"]["detail"] == "aks: all 3 Consul servers run on node two"
    assert found["replicas_not_spread"]["detail"].split("; ") == [
        "aks: all 2 mesh gateways run on node two",
        "aks: all 2 proxies in namespace shop run on node two",
        "aks: all 2 proxies in namespace web run on node two",
    ]
    assert found["replicas_not_spread"]["hint"].endswith("delete pod/consul-mesh-gateway-6d5f8b9c4-1 --wait=false")
    assert meshkit("check").code == 0


@pytest.mark.parametrize("secret", ["tokens", "certificates", "ca"])
def test_rotation_names_node_that_is_lost_meanwhile_and_finishes_after_return(world, aks, meshkit, monkeypatch, secret):
    class Events(list):
        def append(self, event):
            if getattr(event, "task", "") == "backup" and not self:
                super().append(event)
                stop(aks)

    monkeypatch.setattr(world, "events", Events())
    result = meshkit("rotate", secret, "--yes")

    assert result.code != 0
    assert LOST in result.err
    assert "start or replace the node, then run the command again" in result.err
    assert [get_restart(each) for each in world.clusters.values()] == [None, None]
    assert LOST in meshkit("rotate", secret, "--yes").err
    aks.nodes.start("one")
    settle(aks)
    result = meshkit("rotate", secret, "--yes")
    assert result.code == 0, result.err


@PERIODS
def test_federate_keeps_servers_running_while_one_is_lost(world, aks, meshkit, ago_s):
    before = dict(world.wan.values("aks"))
    stop(aks, "three", ago_s)
    result = meshkit("federate", "aks", "eks", "--gateways", "3", "--yes")

    assert result.code == NodeLostError.exit_code
    assert "aks: node three in zone c doesn't respond (pods: consul-server-2)" in result.err
    assert "did not update Helm release consul" in result.err
    assert world.wan.values("aks") == before
    aks.nodes.start("three")
    settle(aks)
    assert meshkit("federate", "aks", "eks", "--gateways", "3", "--yes").code == 0


def test_federate_ends_long_before_its_timeout(world, aks, meshkit):
    stop(aks)
    began_s = world.clock.monotonic()
    result = meshkit("federate", "aks", "eks", "--timeout", "30m", "--yes")

    assert LOST in result.err
    assert world.clock.monotonic() - began_s < 2 * GRACE_S
