"""Test ``meshkit backup``, ``restore`` and ``recover``."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from fakes import read_only, saved_federations
from fakes.consul import FakeConsul
from fakes.federation import FakeFederation, officially
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.backup_creation import BACKUP, KEPT
from meshkit.mesh.federation.rotation import gossip_rotation
from meshkit.mesh.federation.state_directory import State

Meshkit = Callable[..., Any]


@pytest.fixture
def mesh(world):
    """Return a healthy federation."""
    saved_federations.federate(world)
    return world


@pytest.fixture
def file(mesh: FakeFederation, meshkit: Meshkit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """Return a backup that contains an intention."""
    del mesh
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    assert meshkit("allow", "web", "api").code == 0
    path = tmp_path / "mesh.backup"
    result = meshkit("backup", str(path))
    assert (result.code, result.out) == (0, f"saved aks, eks of federation mesh in {path}\n"), result.err
    assert path.stat().st_mode & 0o777 == 0o600
    return str(path)


def test_inspect_shows_content_without_secrets(meshkit: Meshkit, mesh: FakeFederation, file: str) -> None:
    assert "aks         primary    2.1.1" in meshkit("backup", "inspect", file).out
    result = meshkit("backup", "inspect", file, "-o", "json")
    found = json.loads(result.out)
    assert (found["federation"], found["ca_key"]) == ("mesh", True)
    assert [(dc["name"], dc["consul"], dc["bytes"] > 0) for dc in found["datacenters"]] == [
        ("aks", "2.1.1", True),
        ("eks", "2.1.1", True),
    ]
    secrets = mesh.state.secrets()
    assert secrets
    assert secrets.gossip.reveal() not in result.out


def test_existing_file_is_kept(meshkit: Meshkit, file: str) -> None:
    before = Path(file).read_bytes()
    result = meshkit("backup", file)
    assert result.code == 2
    assert "File exists" in result.err
    assert Path(file).read_bytes() == before


def test_restore_brings_intentions_back(meshkit: Meshkit, file: str) -> None:
    assert meshkit("intentions", "delete", "web", "api").code == 0
    result = meshkit("restore", file, "--yes")
    assert result.out.startswith("restored datacenter aks of federation mesh in "), result.err
    assert "web     api" in meshkit("intentions").out


def test_restore_requires_confirmation(meshkit: Meshkit, file: str) -> None:
    result = meshkit("restore", file)
    assert (result.code, result.out) == (2, "")
    assert "confirmation required" in result.err


def test_restore_warns_of_failing_requests_with_official_chart(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    world.federation = officially(world.federation)
    runner.run(world.context())
    path = str(tmp_path / "mesh.backup")
    assert meshkit("backup", path).code == 0
    assert "requests to and from aks can fail" in meshkit("restore", path).err


def test_lost_primary_is_recovered_in_a_new_cluster(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lose_primary(mesh, monkeypatch)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 0, result.err
    identity = mesh.state.identity()
    assert identity
    assert [dc.context for dc in identity.federation.datacenters] == ["new-aks", "eks"]
    assert ("service-intentions", "api") in mesh.wan.store("aks").entries


def lose_primary(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the primary's cluster with a new, empty cluster, which has the context new-aks."""
    mesh.clusters["aks"].faults.unreachable = True
    lost = mesh.clusters["aks"]

    def open_clusters(datacenters: tuple[Datacenter, ...]) -> Mapping[str, Kube]:
        return {dc.name: lost if dc.context == "aks" else mesh.clusters[dc.name] for dc in datacenters}

    monkeypatch.setattr(clients, "open_unasked", lambda _: lost)
    monkeypatch.setattr(clients, "open_clusters", open_clusters)
    mesh.add_cluster("aks")


@pytest.mark.parametrize("is_lost", [False, True])
def test_newest_secrets_are_used(
    meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, is_lost: bool
) -> None:
    """If another machine has replaced secrets, meshkit finds the new secrets in the clusters or in the backup."""
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    old, path = mesh.state.export_files(), str(tmp_path / "mesh.backup")
    steps = [lambda: runner.run(mesh.context(), gossip_rotation.STEPS), lambda: meshkit("backup", path)]
    for step in steps if is_lost else reversed(steps):
        step()
    new = mesh.state.secrets()
    for name, content in old.items():
        (mesh.state.path / name).write_bytes(content)
    if is_lost:
        lose_primary(mesh, monkeypatch)
    result = meshkit(
        *(["recover", "aks", "--context", "new-aks", "--backup"] if is_lost else ["restore"]), path, "--yes"
    )
    assert result.code == 0, result.err
    assert mesh.state.secrets() == new
    assert mesh.state.has_ca_key()


def test_another_machine_can_finish_recovery(
    meshkit: Meshkit, mesh: FakeFederation, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lose_primary(mesh, monkeypatch)
    mesh.wan.cut("aks", "eks")
    recover = ("recover", "aks", "--context", "new-aks", "--backup", file, "--yes", "--timeout", "1s")
    assert meshkit(*recover).code != 0
    mesh.wan.heal("aks", "eks")
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    result = meshkit(*recover)
    assert result.code == 0, result.err


def test_primary_can_be_recovered_from_outdated_backup(
    meshkit: Meshkit, mesh: FakeFederation, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Other machines accept the recovered settings, although these machines had newer settings."""
    assert meshkit("rotate", "tokens").code == 0
    newest = mesh.state.identity()
    lose_primary(mesh, monkeypatch)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 0, result.err
    assert "the other clusters have newer settings than the backup" in result.err
    identity = mesh.state.identity()
    assert identity
    assert newest
    assert identity.generation > newest.generation


def test_backup_of_machine_with_other_contexts_can_be_restored(
    meshkit: Meshkit, mesh: FakeFederation, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    contexts = "".join(f"- {{name: {name}, context: {{cluster: c, user: u}}}}\n" for name in ("my-aks", "my-eks"))
    (tmp_path / "kubeconfig").write_text(f"apiVersion: v1\nkind: Config\ncontexts:\n{contexts}")

    def open_clusters(datacenters: tuple[Datacenter, ...]) -> Mapping[str, Kube]:
        return {dc.name: mesh.clusters[dc.context.removeprefix("my-")] for dc in datacenters}

    monkeypatch.setattr(clients, "open_clusters", open_clusters)
    monkeypatch.setattr(clients, "open_unasked", lambda name: mesh.clusters[name.removeprefix("my-")])
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    result = meshkit("restore", file, "--yes")
    assert result.code == 0, result.err
    identity = mesh.state.identity()
    assert identity
    assert [dc.context for dc in identity.federation.datacenters] == ["my-aks", "my-eks"]


def test_recovery_uses_new_clusters_load_balancer(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    datacenters = tuple(replace(dc, platform="aks", load_balancer="azure") for dc in mesh.federation.datacenters)
    mesh.state.save_identity(replace(mesh.federation, datacenters=datacenters))
    lose_primary(mesh, monkeypatch)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 0, result.err
    identity = mesh.state.identity()
    assert identity
    assert [dc.load_balancer for dc in identity.federation.datacenters] == ["any", "azure"]


@pytest.mark.parametrize("passphrase", ["correct horse", "another one"])
def test_ca_key_and_backup_can_have_different_passphrases(
    meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, passphrase: str
) -> None:
    """The backup has no server certificate, so meshkit needs the CA key to issue one for the new cluster."""
    if passphrase != "correct horse":
        monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")
    authority = mesh.state.authority()
    assert authority
    State("mesh", b"correct horse").save_authority(authority)
    mesh.state.forget_datacenter("aks")
    (tmp_path / "passphrase").write_text(f"{passphrase}\n")
    options = ("--ca-passphrase-file", str(tmp_path / "passphrase"))
    path = str(tmp_path / "mesh.backup")
    assert meshkit("backup", path, *options).code == 0
    lose_primary(mesh, monkeypatch)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", path, "--yes", *options)
    assert result.code == 0, result.err


def test_rejected_login_is_no_lost_cluster(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reject(context: str) -> None:
        raise MeshkitError("your login was rejected", scope=context)

    mesh.add_cluster("new-aks")
    monkeypatch.setattr(clients, "open_unasked", reject)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 1
    assert "aks: your login was rejected" in result.err
    assert "kubectl config delete-context aks" in result.err


def test_running_cluster_is_not_replaced(meshkit: Meshkit, mesh: FakeFederation, file: str) -> None:
    mesh.clusters["new-aks"] = mesh.clusters["aks"]
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert result.code == 2
    assert "can't recover datacenter aks: its cluster aks still responds" in result.err


def test_state_directory_is_restored_on_another_machine(
    meshkit: Meshkit, mesh: FakeFederation, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = mesh.state.secrets()
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    assert meshkit("restore", file, "--yes").code == 0
    assert mesh.state.secrets() == before
    assert mesh.state.has_ca_key()


def test_automatic_backup_needs_no_passphrase(meshkit: Meshkit, mesh: FakeFederation) -> None:
    runner.run(mesh.context(), (BACKUP,))
    (path,) = (mesh.state.path / "backups").glob("*.backup")
    assert "federation mesh, saved on 2026-01-01" in meshkit("backup", "inspect", str(path)).out


def test_automatic_backup_can_be_restored_with_encrypted_ca_key(
    meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path
) -> None:
    runner.run(mesh.context(), (BACKUP,))
    (path,) = (mesh.state.path / "backups").glob("*.backup")
    (tmp_path / "ca-passphrase").write_text("correct horse\n")
    result = meshkit("restore", str(path), "--yes", "--ca-passphrase-file", str(tmp_path / "ca-passphrase"))
    assert result.code == 0, result.err


@pytest.mark.usefixtures("mesh")
def test_passphrase_is_read_from_file_next_to_backup(meshkit: Meshkit, tmp_path: Path) -> None:
    path, passphrase = str(tmp_path / "mesh.backup"), tmp_path / "passphrase"
    passphrase.write_text("correct horse\n")
    assert meshkit("backup", path, "--ca-passphrase-file", str(passphrase)).code == 0
    assert meshkit("backup", "inspect", path).code == 0


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        pytest.param(["restore", "{file}", "gke"], "federation mesh has no datacenter gke", id="unknown datacenter"),
        pytest.param(["restore", "missing.backup"], "can't read missing.backup", id="no file"),
    ],
)
def test_invalid_arguments_are_refused(meshkit: Meshkit, file: str, arguments: list[str], says: str) -> None:
    result = meshkit(*(argument.format(file=file) for argument in arguments), "--yes")
    assert (result.code, result.out) == (2, "")
    assert says in result.err


def test_dry_run_of_recover_saves_no_state_on_a_new_machine(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    lose_primary(mesh, monkeypatch)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "new"))
    (tmp_path / "kubeconfig").write_text("contexts: [{name: aks}, {name: eks}, {name: new-aks}]")
    with read_only.enforce():
        result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--dry-run")
    assert result.code == 0, result.err
    assert "+ aks: create Consul servers" in result.out
    assert "- eks: delete all changes to global ACL tokens" in result.out
    assert not (tmp_path / "new").exists()


def list_stored(mesh: FakeFederation) -> list[Path]:
    return sorted((mesh.state.path / "backups").glob("*.backup"))


def test_restore_can_be_undone(meshkit: Meshkit, mesh: FakeFederation, file: str) -> None:
    assert meshkit("allow", "cart", "api").code == 0
    assert "create backup in the state directory" in meshkit("restore", file, "--dry-run").out
    result = meshkit("restore", file, "--yes")
    (saved,) = list_stored(mesh)
    assert str(saved) in result.err
    assert "cart" not in meshkit("intentions").out
    assert meshkit("restore", str(saved), "--yes").code == 0
    assert "cart" in meshkit("intentions").out


def test_restore_keeps_the_oldest_backup_that_it_reads(meshkit: Meshkit, mesh: FakeFederation) -> None:
    for _ in range(KEPT):
        runner.run(mesh.context(), (BACKUP,))
    before = {path: path.read_bytes() for path in list_stored(mesh)}
    assert meshkit("restore", str(min(before)), "--yes").code == 0
    assert {path: path.read_bytes() for path in before} == before
    assert len(list_stored(mesh)) == KEPT + 1


def test_restore_continues_if_consul_returns_no_snapshot(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(FakeConsul, "snapshot", lambda _: b"half")
    result = meshkit("restore", file, "--yes")
    assert result.code == 0, result.err
    assert "continuing without a backup of this datacenter" in result.err
    assert not list_stored(mesh)


def test_recovery_saves_the_other_datacenters(
    meshkit: Meshkit, mesh: FakeFederation, file: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lose_primary(mesh, monkeypatch)
    result = meshkit("recover", "aks", "--context", "new-aks", "--backup", file, "--yes")
    assert f"saved the current data of eks in {list_stored(mesh)[0]}" in result.err
