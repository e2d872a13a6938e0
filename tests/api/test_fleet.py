"""Test the Python API with fake clusters. The tests of the commands cover its operations in detail."""

import asyncio
import os
import threading
import traceback

import pytest

import meshkit
from fakes.backends import replace_backends
from meshkit.clusters.backends.helm_command import run_coroutine
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation import federation_lock


@pytest.fixture(autouse=True)
def silence(capfd, monkeypatch, tmp_path):
    """Fail if a test prints or changes the environment."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    monkeypatch.delenv("MESHKIT_CA_PASSPHRASE", raising=False)
    before = os.environ | {"PYTEST_CURRENT_TEST": ""}
    yield
    assert os.environ | {"PYTEST_CURRENT_TEST": ""} == before
    assert capfd.readouterr() == ("", "")


@pytest.fixture
def world(monkeypatch):
    return replace_backends(monkeypatch)


@pytest.fixture
def mesh(world):
    meshkit.Fleet().federate(*world.clusters, chart="light")
    return meshkit.Fleet().mesh()


def test_federate_plans_acts_and_reports(world, tmp_path, state_root):
    events, empty = [], world.clusters["aks"].everything()
    fleet = meshkit.Fleet(state_dir=tmp_path / "own", observe=events.append)
    assert fleet.federate("aks", "eks", chart="light", dry_run=True).changes
    assert world.clusters["aks"].everything() == empty
    assert fleet.federate("aks", "eks", chart="light").gateways == {"aks": "203.0.113.1", "eks": "203.0.113.2"}
    assert any(str(event).startswith("✔ verify") for event in events)
    assert fleet.federate().changes == ()
    assert (tmp_path / "own/mesh/federation.json").exists()
    assert not state_root.exists()


def test_federate_uses_federation_of_all_named_clusters(world):
    fleet = meshkit.Fleet()
    fleet.federate("aks", "eks", name="meshkit-demo", chart="light")
    result = fleet.federate("aks", "eks")
    assert (result.federation, result.changes) == ("meshkit-demo", ())
    world.add_cluster("gke")
    for clusters, name in ((("aks", "gke"), ""), (("aks", "eks"), "mesh")):
        with pytest.raises(meshkit.MeshkitError) as raised:
            fleet.federate(*clusters, name=name, chart="light")
        assert "belongs to federation meshkit-demo" in "".join(traceback.format_exception(raised.value))


def test_unreachable_cluster_is_a_result_but_fails_backup(world, mesh, tmp_path):
    assert mesh.status().healthy
    assert mesh.check().healthy
    world.clusters["eks"].faults.unreachable = True
    assert not mesh.status().healthy
    assert "api_server_unreachable" in [issue.code for issue in mesh.check().issues]
    with pytest.raises(meshkit.MeshkitError, match="without eks"):
        mesh.backup(tmp_path / "backup", passphrase="test")


def test_restore_brings_back_intention(mesh, tmp_path):
    assert [mesh.allow("web", "api"), mesh.allow("web", "api")] == [True, False]
    with pytest.raises(meshkit.UsageError, match="needs a passphrase"):
        mesh.backup(tmp_path / "backup")
    mesh.backup(tmp_path / "backup", passphrase="test")
    assert mesh.delete_intention("web", "api")
    meshkit.Fleet().restore(tmp_path / "backup", passphrase="test")
    assert "web" in [each.source for each in mesh.intentions()]


@pytest.mark.usefixtures("mesh")
@pytest.mark.parametrize(
    "change",
    [
        lambda mesh: mesh.rotate("gossip-key"),
        lambda mesh: mesh.upgrade(consul_version="2.1.2"),
        meshkit.Mesh.schedule_probes,
    ],
)
def test_changes_need_confirmation_and_lease(world, tmp_path, change):
    with federation_lock.held(world.context()) as other:
        other.acquire_lease()
        before = world.clusters["eks"].everything()
        with pytest.raises(meshkit.MeshkitError, match="canceled"):
            change(meshkit.Fleet(confirm=lambda _: False).mesh())
        with pytest.raises(meshkit.MeshkitError, match="has been changing federation mesh"):
            change(meshkit.Fleet(state_dir=tmp_path / "other").mesh(contexts=["aks", "eks"]))
        assert world.clusters["eks"].everything() == before


def test_threads_use_their_own_kubeconfig(tmp_path):
    both = threading.Barrier(2)

    def discover(name):
        (tmp_path / name).write_text(f"contexts: [{{name: {name}, context: {{cluster: missing}}}}]")
        (found,) = meshkit.Fleet(tmp_path / name, observe=lambda _: both.wait(60)).discover()
        return found.context, "cluster is not in the kubeconfig" in found.error

    assert call_each(discover, "ab") == [("a", True), ("b", True)]


def test_traceback_has_hint_but_no_secret(tmp_path):
    (tmp_path / "file").write_text("users: [{name: u, user: {token: canary-0123456789 : : [")
    with pytest.raises(meshkit.UsageError) as raised:
        meshkit.Fleet(tmp_path / "file").mesh().status()
    text = "".join(traceback.format_exception(raised.value))
    assert "hint: " in text
    assert "canary" not in text


def test_fleet_refuses_wrong_settings(tmp_path):
    with pytest.raises(TypeError, match="must be functions"):
        meshkit.Fleet(confirm=False)
    with pytest.raises(meshkit.UsageError, match="does not exist"):
        meshkit.Fleet(tmp_path / "missing")
    with pytest.raises(meshkit.UsageError, match="is a file"):
        meshkit.Fleet(state_dir=__file__)


def test_hints_name_files_of_fleet(tmp_path):
    (tmp_path / "k").touch()
    with pytest.raises(meshkit.UsageError) as raised:
        meshkit.Fleet(tmp_path / "k", state_dir=tmp_path / "s").mesh().status()
    assert f"MESHKIT_STATE_DIR={tmp_path}/s meshkit --kubeconfig {tmp_path}/k federate" in raised.value.hint


@pytest.mark.parametrize("arguments", [{"server": 3}, {"share_ca_key": True}])
def test_wrong_arguments_raise_type_error(arguments):
    with pytest.raises(TypeError):
        meshkit.Fleet().federate("aks", "eks", **arguments)


def test_helm_runs_inside_event_loop():
    async def main():
        return run_coroutine(asyncio.sleep(0, "done"))

    assert asyncio.run(main()) == "done"
