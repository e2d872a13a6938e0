"""Test writing rendered files and Secrets."""

from __future__ import annotations

import base64
import tarfile
from pathlib import Path

import pytest
import yaml

from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.deploy import helm_releases
from meshkit.mesh.federation import gitops_files, gitops_rendering


def test_secrets_are_private(mesh: FakeFederation, tmp_path: Path) -> None:
    folder = tmp_path / "secrets"
    written = gitops_files.write_secrets(folder, gitops_rendering.render_datacenters(mesh.context(), {}))
    assert folder.stat().st_mode & 0o777 == 0o700
    assert {path.stat().st_mode & 0o777 for path in written} == {0o600}
    found = yaml.safe_load((folder / "aks.meshkit-gossip.yaml").read_text())
    held = mesh.state.secrets()
    assert held
    assert base64.b64decode(found["data"]["key"]).decode() == held.gossip.reveal()
    assert not (folder / "eks.meshkit-bootstrap-token.yaml").exists()


def test_readable_folder_is_refused(mesh: FakeFederation, tmp_path: Path) -> None:
    folder = tmp_path / "open"
    folder.mkdir(mode=0o755)
    with pytest.raises(MeshkitError, match="other users can access"):
        gitops_files.write_secrets(folder, gitops_rendering.render_datacenters(mesh.context(), {}))
    assert list(folder.iterdir()) == []


def test_secrets_in_repository_are_refused(tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    for secrets in (tree, tree / "secrets"):
        with pytest.raises(UsageError, match="in the output folder"):
            gitops_files.check_secrets_folder(secrets, tree)
    (tree / ".git").mkdir(parents=True)
    with pytest.raises(UsageError, match="in the Git repository"):
        gitops_files.check_secrets_folder(tree / "deep" / "down", None)
    gitops_files.check_secrets_folder(tmp_path / "elsewhere", tree)


def test_tree_replaces_charts_and_keeps_other_files(tmp_path: Path) -> None:
    (tmp_path / "charts" / "consul").mkdir(parents=True)
    (tmp_path / "charts" / "consul" / "old.yaml").write_text("")
    (tmp_path / "theirs.txt").write_text("theirs")
    gitops_files.write_tree(
        tmp_path, {"aks/a.yaml": "a: 1\n"}, {"charts/consul": helm_releases.get_charts_directory() / "consul"}
    )
    assert (tmp_path / "aks" / "a.yaml").read_text() == "a: 1\n"
    assert (tmp_path / "charts" / "consul" / "Chart.yaml").is_file()
    assert not (tmp_path / "charts" / "consul" / "old.yaml").exists()
    assert (tmp_path / "theirs.txt").read_text() == "theirs"


def test_chart_archive_is_unpacked(tmp_path: Path) -> None:
    # Argo CD and Flux can only use charts that are folders.
    archive = tmp_path / "consul.tgz"
    with tarfile.open(archive, "w:gz") as packed:
        packed.add(helm_releases.get_charts_directory() / "consul", "consul")
    gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})
    assert (tmp_path / "tree" / "charts" / "consul" / "Chart.yaml").is_file()


@pytest.mark.parametrize(
    ("content", "says"),
    [
        pytest.param(b"no archive", "is not a chart archive", id="rubbish"),
        pytest.param(None, "contains no chart", id="empty"),
    ],
)
def test_invalid_chart_archive_is_refused(tmp_path: Path, content: bytes | None, says: str) -> None:
    archive = tmp_path / "consul.tgz"
    if content is None:
        tarfile.open(archive, "w:gz").close()
    else:
        archive.write_bytes(content)
    with pytest.raises(MeshkitError, match=says):
        gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})


@pytest.mark.parametrize("prefix", ["", "../" * 20], ids=["absolute", "relative"])
def test_chart_archive_writes_nothing_outside_its_folder(tmp_path: Path, prefix: str) -> None:
    archive, outside = tmp_path / "consul.tgz", tmp_path / "outside"
    with tarfile.open(archive, "w:gz") as packed:
        packed.addfile(tarfile.TarInfo(f"{prefix}{outside}"))
    with pytest.raises(MeshkitError, match="is not a chart archive"):
        gitops_files.write_tree(tmp_path / "tree", {}, {"charts/consul": archive})
    assert not outside.exists()


def test_unwritable_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "tree").write_text("")
    with pytest.raises(MeshkitError, match="can't write to"):
        gitops_files.write_tree(tmp_path / "tree", {"aks/a.yaml": ""}, {})
