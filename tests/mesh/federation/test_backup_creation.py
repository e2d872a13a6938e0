"""Test creating backups."""

from __future__ import annotations

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.backup_archive import Backup
from meshkit.mesh.federation.backup_creation import BACKUP, KEPT, create_backup


def test_unreachable_datacenter_is_missing(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    backup, errors = create_backup(mesh.context())
    assert set(backup.snapshots) == {"aks"}
    assert {name: type(error) for name, error in errors.items()} == {"eks": UnreachableError}


def test_backup_without_secrets_is_refused(mesh: FakeFederation) -> None:
    """A new machine gets the secrets from the primary, which can be unreachable."""
    (mesh.state.path / "secrets.json").unlink()
    with pytest.raises(MeshkitError, match="contains no secrets"):
        create_backup(mesh.context())


def test_incomplete_snapshot_is_an_error(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeConsul, "snapshot", lambda _: b"half")
    backup, errors = create_backup(mesh.context())
    assert (dict(backup.snapshots), set(errors)) == ({}, {"aks", "eks"})


def test_automatic_backups_replace_the_oldest(mesh: FakeFederation) -> None:
    times = []
    for _ in range(KEPT + 2):
        mesh.clock.advance(1)
        times.append(f"{mesh.clock.now():%Y%m%dT%H%M%SZ}")
        runner.run(mesh.context(), (BACKUP,))
    folder = mesh.state.path / "backups"
    files = sorted(folder.glob("*.backup"))
    assert [file.name for file in files] == [f"{time}.backup" for time in times[-KEPT:]]
    assert {file.stat().st_mode & 0o777 for file in folder.iterdir()} == {0o600}
    backup = Backup.parse(files[-1].read_bytes(), (folder / "passphrase").read_bytes())
    assert set(backup.snapshots) == {"aks", "eks"}


def test_automatic_backup_must_be_complete(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(MeshkitError):
        runner.run(mesh.context(), (BACKUP,))
    assert not (mesh.state.path / "backups").exists()


def test_removing_the_state_directory_removes_backups(mesh: FakeFederation) -> None:
    runner.run(mesh.context(), (BACKUP,))
    mesh.state.remove()
    assert not mesh.state.path.exists()
