"""Test listing what ``federate`` would change in a datacenter."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from fakes import helm
from fakes.federation import FakeFederation
from fakes.releases import edit
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.drift import list_differences

PROBE = Ref("Deployment", "mesh-probe", "consul")
SERVERS = Ref("StatefulSet", "consul-server", "consul")
OWN_WORKLOADS = [
    PROBE,
    Ref("Deployment", "mesh-keeper", "consul"),
    Ref("Deployment", "consul-mesh-gateway", "consul"),
    SERVERS,
]


def list_for(mesh: FakeFederation, name: str) -> tuple[str, ...]:
    return list_differences(mesh.context(), next(dc for dc in mesh.federation.datacenters if dc.name == name))


def test_new_federation_has_no_differences(mesh: FakeFederation) -> None:
    assert list_for(mesh, "aks") == list_for(mesh, "eks") == ()


@pytest.mark.parametrize(
    ("ref", "sentence"),
    [
        pytest.param(
            Ref("Secret", "meshkit-gossip", "consul"), "Secret meshkit-gossip: missing or changed", id="secret"
        ),
        pytest.param(
            Ref("ConfigMap", "meshkit-federation", "consul"),
            "ConfigMap meshkit-federation: missing or changed",
            id="marker",
        ),
        pytest.param(
            Ref("Service", "meshkit-mesh-gateway", "consul"),
            "Service meshkit-mesh-gateway, port 443: missing or changed",
            id="gateway",
        ),
    ],
)
def test_deleted_object_is_listed(mesh: FakeFederation, ref: Ref, sentence: str) -> None:
    mesh.clusters["eks"].remove(ref)
    assert list_for(mesh, "eks") == (sentence,)
    assert list_for(mesh, "aks") == ()


@pytest.mark.parametrize("release", ["consul", "mesh-probe"])
def test_failed_release_is_listed(mesh: FakeFederation, release: str) -> None:
    mesh.wan.helms["eks"].leave(release, "consul", "failed")
    assert list_for(mesh, "eks") == (f"Helm release {release}: the release has the status failed",)


def test_expiring_certificate_is_listed(mesh: FakeFederation) -> None:
    mesh.clock.advance(timedelta(days=300).total_seconds())
    (sentence,) = list_for(mesh, "aks")
    assert sentence.startswith("server certificate: expires on ")


@pytest.mark.parametrize("lost", ["federation.json", "authority.pem"])
def test_nothing_is_listed_without_state_directory(mesh: FakeFederation, lost: str) -> None:
    mesh.clusters["eks"].remove(Ref("Secret", "meshkit-gossip", "consul"))
    (mesh.state.path / lost).unlink()
    assert list_for(mesh, "eks") == ()


def test_differences_are_listed_while_another_cluster_is_unreachable(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    assert list_for(mesh, "aks") == ()
    mesh.clusters["aks"].remove(Ref("Secret", "meshkit-gossip", "consul"))
    assert list_for(mesh, "aks") == ("Secret meshkit-gossip: missing or changed",)
    with pytest.raises(MeshkitError, match="eks: can't connect to the API server"):
        list_for(mesh, "eks")


def test_missing_chart_is_listed(mesh: FakeFederation, tmp_path: Path) -> None:
    mesh.federation = replace(mesh.federation, chart_path=str(tmp_path / "gone"))
    found = list_for(mesh, "eks")
    assert any(line.startswith("Helm release consul: chart") and "does not exist" in line for line in found)


def test_secrets_are_read_with_one_call(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, read = mesh.clusters["eks"], list[Ref]()
    get = cluster.get
    monkeypatch.setattr(cluster, "get", lambda ref: (read.append(ref), get(ref))[1])
    assert list_for(mesh, "eks") == ()
    assert read
    assert "Secret" not in {ref.kind for ref in read}


@pytest.mark.parametrize("ref", OWN_WORKLOADS, ids=str)
def test_federate_starts_stopped_workload(mesh: FakeFederation, ref: Ref) -> None:
    mesh.clusters["eks"].patch(ref, {"spec": {"replicas": 0}})
    runner.run(mesh.context())
    assert mesh.clusters["eks"].find(ref)["spec"]["replicas"] > 0


def test_stopped_or_deleted_mesh_probe_is_listed(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].patch(PROBE, {"spec": {"replicas": 0}})
    assert list_for(mesh, "eks") == ("Deployment mesh-probe: missing or scaled to 0",)
    mesh.clusters["eks"].remove(PROBE)
    assert list_for(mesh, "eks") == ("Deployment mesh-probe: missing or scaled to 0",)


@pytest.mark.parametrize("ref", OWN_WORKLOADS, ids=str)
def test_missing_config_map_is_listed_unless_it_is_optional(mesh: FakeFederation, ref: Ref) -> None:
    sources = [{"name": "gone"}, {"name": "spare", "optional": True}, {"name": "meshkit-federation"}]
    volumes = [{"name": each["name"], "configMap": each} for each in sources]
    mesh.clusters["eks"].patch(ref, {"spec": {"template": {"spec": {"volumes": volumes}}}})
    assert list_for(mesh, "eks") == ("ConfigMap gone: missing, so new pods can't start",)


def test_edited_config_map_is_listed_until_federate_restores_it(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    ref = Ref("ConfigMap", "consul-server-config", "consul")
    data = {"server.json": '{"log_level": "info"}'}
    config = {"apiVersion": "v1", "kind": ref.kind, "metadata": {"name": ref.name, "namespace": "consul"}, "data": data}
    render = helm._WORKLOADS["consul"]
    monkeypatch.setitem(helm._WORKLOADS, "consul", lambda *arguments: [*render(*arguments), config])
    runner.run(mesh.context())
    cluster = mesh.clusters["eks"]
    cluster.patch(SERVERS, {"spec": {"template": {"spec": {"volumes": [{"configMap": {"name": ref.name}}]}}}})
    assert list_for(mesh, "eks") == ()

    edit(cluster, ref, {"data": {"server.json": '{"log_level": "debug"}'}}, "kubectl-edit")
    assert list_for(mesh, "eks") == ("ConfigMap consul-server-config: edited: data.server.json changed",)
    assert list_for(mesh, "aks") == ()

    runner.run(mesh.context())
    assert cluster.find(ref)["data"] == data
    assert list_for(mesh, "eks") == ()


def test_edited_workload_is_listed(mesh: FakeFederation) -> None:
    edit(mesh.clusters["eks"], SERVERS, {"metadata": {"labels": {"component": "other"}}})
    (line,) = list_for(mesh, "eks")
    assert line.startswith("StatefulSet consul-server: edited: metadata.labels.component")


@pytest.mark.parametrize(
    ("patch", "manager"),
    [
        pytest.param({"spec": {"replicas": 5}}, "kubectl", id="scaled"),
        pytest.param(
            {"spec": {"template": {"metadata": {"annotations": {"kubectl.kubernetes.io/restartedAt": "now"}}}}},
            "kubectl-rollout",
            id="restarted",
        ),
        pytest.param({"metadata": {"labels": {"component": "other"}}}, "kyverno", id="changed by a controller"),
    ],
)
def test_routine_changes_are_no_edits(mesh: FakeFederation, patch: dict[str, object], manager: str) -> None:
    edit(mesh.clusters["eks"], SERVERS, patch, manager)
    assert list_for(mesh, "eks") == ()
