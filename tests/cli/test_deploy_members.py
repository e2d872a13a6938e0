"""Test how meshkit deploy exposes the members of headless Services in a fake federation."""

from functools import partial

import pytest

from fakes.faults import Killer
from fakes.members import create_stateful_set
from fakes.releases import NAMES, FakeReleases, FakeTraffic
from meshkit.clusters.backends.client_protocols import Ref

EXPOSE = [{"service": f"db-{name}"} for name in NAMES]


def create_values(name, replicas, port=5432, target=5432):
    spec = {"clusterIP": "None", "selector": {"app": name}, "ports": [{"port": 5432, "targetPort": target}]}
    service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
    return {"more": [service, create_stateful_set(name, replicas, port=port)]}


def scale(replicas, **ports):
    return {name: create_values(f"db-{name}", replicas, **ports) for name in NAMES}


@pytest.fixture
def fleet(world, meshkit, monkeypatch, tmp_path):
    made = FakeReleases(world, meshkit, monkeypatch, tmp_path)
    made.traffic = FakeTraffic(made)
    made.write = partial(made.write, expose=EXPOSE, valuesByCluster=scale(1))
    return made


def list_names(fleet, cluster="aks"):
    slices = fleet.world.clusters[cluster].list("EndpointSlice", "shop")
    return sorted(endpoint["hostname"] for each in slices for endpoint in each["endpoints"])


def test_members_have_names_before_their_pods_start(fleet):
    seen = []
    fleet.helm.before_change = lambda _: seen.append(list_names(fleet))
    fleet.deploy("1")
    assert seen[0] == ["db-eks-0", "db-gke-0"]
    assert list_names(fleet, "gke") == ["db-aks-0", "db-eks-0"]
    assert fleet.world.clusters["aks"].find(Ref("Service", "db-aks", "shop"))["spec"]["selector"] == {"app": "db-aks"}
    assert "members of" not in fleet.deploy("1", "--dry-run")


def test_scaling_rollback_and_delete_update_members(fleet):
    fleet.deploy("1")
    assert "add members of db-eks: db-eks-1" in fleet.deploy("1", "--dry-run", valuesByCluster=scale(2))
    fleet.deploy("1", valuesByCluster=scale(2))
    assert list_names(fleet) == ["db-eks-0", "db-eks-1", "db-gke-0", "db-gke-1"]
    fleet.run("deploy rollback backend --yes")
    assert list_names(fleet) == ["db-eks-0", "db-gke-0"]
    fleet.run("deploy delete backend --yes")
    assert (list_names(fleet), fleet.world.state.identity().federation.exposures) == ([], ())


@pytest.mark.parametrize(("old", "new"), [("sql", "sql"), (5432, 6432)])
def test_old_port_stays_until_rollout_ends(fleet, old, new):
    def list_ports():
        found = fleet.world.clusters["aks"].find(Ref("EndpointSlice", "meshkit-db-eks", "shop"))
        return [each["port"] for each in found["ports"]]

    fleet.deploy("1", valuesByCluster=scale(1, target=old))
    seen = []
    fleet.helm.before_change = lambda _: seen.append(list_ports())
    fleet.deploy("1", valuesByCluster=scale(1, port=6432, target=new))
    assert seen == [[5432, 6432]] * len(NAMES)
    assert list_ports() == [6432]


def test_failed_rollout_keeps_old_members(fleet):
    fleet.deploy("1", valuesByCluster=scale(2))
    fleet.deploy("missing", "", 1)
    assert list_names(fleet) == ["db-eks-0", "db-eks-1", "db-gke-0", "db-gke-1"]


def test_rollout_in_one_cluster_keeps_other_members(fleet):
    fleet.deploy("1")
    fleet.deploy("2", "--context eks", valuesByCluster=scale(2))
    assert list_names(fleet) == ["db-eks-0", "db-eks-1", "db-gke-0"]
    assert list_names(fleet, "eks") == ["db-aks-0", "db-gke-0"]


def test_removed_entry_ends_exposure_and_keeps_service(fleet):
    fleet.deploy("1")
    fleet.deploy("1", expose=EXPOSE[:2])
    assert list_names(fleet) == ["db-eks-0"]
    assert fleet.world.clusters["gke"].find(Ref("Service", "db-gke", "shop"))
    fleet.deploy("1", expose=[])
    assert list_names(fleet) == []


def test_bad_entry_changes_nothing(fleet):
    same = {name: create_values("db", 1) for name in NAMES}
    for keys, text in [
        ({"expose": [{"service": "db"}], "valuesByCluster": same}, "is in several clusters"),
        ({"expose": [{"service": "db-aks", "protocol": "http"}]}, "always pass as TCP"),
        ({"valuesByCluster": scale(201)}, "more than 200 members"),
    ]:
        assert text in fleet.deploy("1", "", 2, **keys)
        assert (fleet.read_tags(), fleet.world.state.identity().federation.exposures) == ("- - -", ())


@pytest.mark.parametrize("number", range(5, 110, 25))
def test_killed_rollout_continues(fleet, number):
    fleet.write("1")
    assert fleet.is_killed(Killer(number), "deploy -f app.yaml --yes")
    fleet.deploy("1")
    assert (fleet.read_tags(), list_names(fleet)) == ("1 1 1", ["db-eks-0", "db-gke-0"])
