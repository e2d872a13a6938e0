"""Deploy an exposed release after the deletion of a namespace, and with the switches for choosing pods."""

import re
from functools import partial

import pytest

from fakes.releases import FakeReleases, FakeTraffic
from meshkit.clusters.backends.client_protocols import Ref

ENTRY = {"service": "backend", "to": ["aks/front"]}


@pytest.fixture
def fleet(world, meshkit, monkeypatch, tmp_path):
    made = FakeReleases(world, meshkit, monkeypatch, tmp_path)
    made.traffic = FakeTraffic(made)
    made.write = partial(made.write, expose=[ENTRY], rollout={"steps": []})
    world.clusters["aks"].put({"kind": "Namespace", "metadata": {"name": "front"}})
    made.deploy("1")
    return made


def delete_namespace(cluster, name):
    ref = Ref("Namespace", name)
    cluster.delete(ref)
    while cluster.get(ref):
        pass
    return ref


def read_exposure(fleet):
    (found,) = fleet.world.state.identity().federation.exposures
    return found


def test_deleted_caller_stops_no_rollout(fleet, world):
    ref = delete_namespace(world.clusters["aks"], "front")
    fleet.deploy("2", expose=[ENTRY | {"overflowOn": [503]}])
    assert fleet.read_tags() == "2 2 2"
    assert world.clusters["aks"].find(ref) is None


@pytest.mark.parametrize("command", ["rollback", "delete"])
def test_deleted_namespace_of_release_stays_deleted(fleet, world, meshkit, command):
    fleet.deploy("2")
    ref = delete_namespace(world.clusters["gke"], "shop")
    result = meshkit("deploy", command, read_exposure(fleet).release, "-n", "shop", "--yes")
    assert result.code == 0, result.err
    assert world.clusters["gke"].find(ref) is None


def test_only_deleted_namespace_can_leave_exposure_of_release(fleet, world, meshkit):
    delete_namespace(world.clusters["gke"], "shop")
    assert "belongs to release" in meshkit("expose", "delete", "backend", "--yes").err
    (command,) = re.findall(r"meshkit (expose delete .*)", meshkit("expose", "verify").err)
    assert meshkit(*command.split(), "--yes").code == 0
    assert read_exposure(fleet).datacenters == ("aks", "eks")


def test_switches_follow_chart_and_entry(fleet):
    values = {"service": {"sessionAffinity": "ClientIP"}}
    fleet.deploy("1", values=values, expose=[ENTRY | {"avoidFailingPods": False}])
    assert read_exposure(fleet).affinity
    assert read_exposure(fleet).keeps_failing_pods
    fleet.deploy("1")
    assert not read_exposure(fleet).affinity
    assert not read_exposure(fleet).keeps_failing_pods
