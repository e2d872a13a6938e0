"""Test that deleting the lab's folders never deletes files in mounted folders."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from linux_only import needs_linux
from meshkit.base.errors import MeshkitError
from meshkit.lab import isolation

pytestmark = needs_linux("mounts")

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount")
DELETE = "import sys, pathlib; from meshkit.lab import isolation; isolation.delete_folder(pathlib.Path(sys.argv[1]))"


@pytest.fixture
def data(tmp_path: Path) -> Path:
    """Write a user's file and return its path."""
    file = tmp_path / "home" / "data"
    file.parent.mkdir()
    file.write_text("precious")
    return file


def delete_with_mount(source: Path, target: Path, folder: Path) -> str:
    """Mount ``source`` at ``target``, then delete a folder.

    Return the error output, or an empty string if the folder was deleted.
    """
    mount = shlex.join(["mount", "--bind", str(source), str(target)])
    argv = ["unshare", "--mount", "sh", "-c", f'{mount} && exec "$@"', "sh", sys.executable, "-c", DELETE, str(folder)]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stderr


@needs_root
@pytest.mark.parametrize("name", ["volume", "with space", "back\\slash", "tab\tline\nend", "\x0b\u2028", "größe"])
def test_delete_fails_for_folder_with_mount(tmp_path: Path, data: Path, name: str) -> None:
    """If a file system is mounted in the folder, meshkit deletes no file.

    This also works if the path contains special characters.
    """
    folder = tmp_path / "lab"
    target = folder / "aks" / name
    target.mkdir(parents=True)
    (folder / "key").touch()
    assert "MeshkitError" in delete_with_mount(data.parent, target, folder)
    assert data.read_text() == "precious"
    assert (folder / "key").exists()


@needs_root
def test_delete_finds_mounts_behind_symbolic_link(tmp_path: Path, data: Path) -> None:
    # The lab's folder is a symbolic link, but the kernel lists the mount with its real path.
    target = tmp_path / "disk" / "lab" / "aks"
    target.mkdir(parents=True)
    (tmp_path / "link").symlink_to("disk")
    assert "MeshkitError" in delete_with_mount(data.parent, target, tmp_path / "link" / "lab")
    assert data.exists()


@needs_root
def test_delete_ignores_mounts_in_other_folders(tmp_path: Path, data: Path) -> None:
    # The name of the other folder starts with the name of the deleted folder.
    folder, other = tmp_path / "lab", tmp_path / "lab2"
    folder.mkdir()
    other.mkdir()
    assert not delete_with_mount(data.parent, other, folder)
    assert not folder.exists()


def test_error_lists_all_mounts_with_command(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The command in the hint unmounts inner folders first."""
    monkeypatch.setattr(isolation, "list_mounts", lambda _: ("/lab/a b/c", "/lab/a b"))
    with pytest.raises(MeshkitError, match=r"/lab/a b/c and /lab/a b$") as raised:
        isolation.delete_folder(tmp_path)
    assert raised.value.hint.endswith("umount '/lab/a b/c' '/lab/a b'")
    assert tmp_path.exists()


def test_delete_does_not_follow_symbolic_links(tmp_path: Path, data: Path) -> None:
    """Symbolic links in the folder are deleted, but not their targets.

    A folder that is itself a link is not deleted.
    """
    folder, link = tmp_path / "lab", tmp_path / "link"
    folder.mkdir()
    (folder / "inside").symlink_to(data.parent)
    link.symlink_to(data.parent)
    isolation.delete_folder(folder)
    assert not folder.exists()
    with pytest.raises(MeshkitError, match="symbolic link"):
        isolation.delete_folder(link)
    assert data.exists()


def test_delete_accepts_missing_folder(tmp_path: Path) -> None:
    # An earlier run may already have deleted the folder.
    isolation.delete_folder(tmp_path / "missing")
