"""Test the private directory that stores secrets."""

from __future__ import annotations

import fcntl
import os
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.base.files.private_folder import PrivateFolder


@pytest.fixture
def folder(tmp_path: Path) -> PrivateFolder:
    """Return a directory that does not exist yet."""
    return PrivateFolder(tmp_path / "state" / "mesh")


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


@contextmanager
def umask(value: int) -> Iterator[None]:
    before = os.umask(value)
    try:
        yield
    finally:
        os.umask(before)


def test_read_creates_nothing(folder: PrivateFolder) -> None:
    assert folder.read("a") is None
    assert not folder.path.parent.exists()


def test_only_owner_can_access_files(folder: PrivateFolder) -> None:
    """The directory has mode 0700 and its files have mode 0600, whatever the umask is."""
    with umask(0):
        folder.write("a", b"x")
    assert (mode(folder.path.parent), mode(folder.path), mode(folder.path / "a")) == (0o700, 0o700, 0o600)


def test_read_returns_last_content(folder: PrivateFolder) -> None:
    folder.write("a", b"old")
    folder.write("a", b"new")
    folder.write("b", b"")
    assert (folder.read("a"), folder.read("b")) == (b"new", b"")
    assert sorted(file.name for file in folder.path.iterdir()) == ["a", "b"]


def test_failed_write_keeps_old_file(folder: PrivateFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    folder.write("a", b"old")

    def die(fd: int) -> None:
        raise OSError(28, "No space left on device", fd)

    monkeypatch.setattr(os, "fsync", die)
    with pytest.raises(MeshkitError, match=r"can't write .*/a: no space left on device"):
        folder.write("a", b"new")
    assert folder.read("a") == b"old"


def test_write_replaces_partial_file(folder: PrivateFolder) -> None:
    folder.write("a", b"old")
    (folder.path / "a.partial").write_bytes(b"ne")
    folder.write("a", b"new")
    assert folder.read("a") == b"new"
    assert not (folder.path / "a.partial").exists()


def test_lock_deletes_partial_files(folder: PrivateFolder) -> None:
    # A killed run can leave incomplete files, which may contain parts of secrets.
    folder.write("a", b"old")
    (folder.path / "b.partial").write_bytes(b"half")
    with folder.locked("it"):
        assert sorted(file.name for file in folder.path.iterdir()) == ["a", "lock"]


def test_symbolic_link_is_not_followed(folder: PrivateFolder, tmp_path: Path) -> None:
    """Reading a symbolic link fails. Writing replaces the link and doesn't change its target."""
    target = tmp_path / "target"
    target.write_bytes(b"theirs")
    folder.write("a", b"mine")
    (folder.path / "b").symlink_to(target)
    (folder.path / "b.partial").symlink_to(target)
    with pytest.raises(MeshkitError, match=r"can't read .*/b: it is a symbolic link"):
        folder.read("b")
    folder.write("b", b"mine")
    assert (folder.read("b"), target.read_bytes()) == (b"mine", b"theirs")


def test_linked_directory_is_refused(folder: PrivateFolder, tmp_path: Path) -> None:
    # The target of a symbolic link may be a directory that other users can read.
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir(mode=0o700)
    folder.path.parent.mkdir()
    folder.path.symlink_to(elsewhere)
    with pytest.raises(MeshkitError, match="mesh is a symbolic link"):
        folder.write("a", b"x")
    with pytest.raises(MeshkitError, match="mesh is a symbolic link"):
        folder.read("a")
    assert list(elsewhere.iterdir()) == []


@pytest.mark.parametrize(
    "bits", [0o040, 0o020, 0o004, 0o010], ids=["group reads", "group writes", "all read", "search"]
)
def test_file_that_others_can_access_is_refused(folder: PrivateFolder, bits: int) -> None:
    folder.write("a", b"x")
    for path, closed in ((folder.path / "a", 0o600), (folder.path, 0o700)):
        path.chmod(closed | bits)
        with pytest.raises(MeshkitError, match=f"other users can access .*{path.name}") as caught:
            folder.read("a")
        assert caught.value.hint.endswith(f"chmod -R go= {path}")
        path.chmod(closed)
    assert folder.read("a") == b"x"


def test_write_refuses_directory_that_others_can_access(folder: PrivateFolder) -> None:
    folder.path.mkdir(parents=True)
    folder.path.chmod(0o750)
    with pytest.raises(MeshkitError, match="other users can access"):
        folder.write("a", b"x")
    assert list(folder.path.iterdir()) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give a file away")
def test_file_of_another_user_is_refused(folder: PrivateFolder) -> None:
    # The other user could change the file at any time.
    folder.write("a", b"x")
    os.chown(folder.path / "a", 65534, 65534)
    with pytest.raises(MeshkitError, match="belongs to another user"):
        folder.read("a")


def test_lock_refuses_second_process(folder: PrivateFolder) -> None:
    # If the first process is killed, the kernel releases its lock.
    script = (
        "import os, sys\nfrom pathlib import Path\nfrom meshkit.base.files.private_folder import PrivateFolder\n"
        "with PrivateFolder(Path(sys.argv[1])).locked('it'):\n"
        "    print(os.getpid(), flush=True)\n    sys.stdin.read()\n"
    )
    holder = subprocess.Popen(
        [sys.executable, "-c", script, str(folder.path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    with holder:
        assert holder.stdout
        pid = holder.stdout.readline().strip()
        with (
            pytest.raises(MeshkitError, match=rf"another meshkit command is changing it \(process {pid}\)"),
            folder.locked("it"),
        ):
            pass
        holder.kill()
    with folder.locked("it"):
        assert (folder.path / "lock").read_text() == str(os.getpid())


def test_lock_is_released_after_error(folder: PrivateFolder) -> None:
    with pytest.raises(ZeroDivisionError), folder.locked("it"):
        raise ZeroDivisionError
    with folder.locked("it"):
        pass


def test_directory_can_be_removed_while_locked(folder: PrivateFolder) -> None:
    with folder.locked("it"):
        folder.remove(last="a")
    assert not folder.path.exists()
    with folder.locked("it"):
        assert folder.path.exists()


def test_lock_on_removed_file_is_acquired_again(folder: PrivateFolder, monkeypatch: pytest.MonkeyPatch) -> None:
    # Another process deletes the directory after this process has opened the lock file, but not locked it yet.
    lock, flock = folder.path / "lock", fcntl.flock

    def late(file: TextIO, operation: int) -> None:
        monkeypatch.setattr(fcntl, "flock", flock)
        folder.remove(last="a")
        flock(file, operation)

    monkeypatch.setattr(fcntl, "flock", late)
    with folder.locked("it"), lock.open() as seen, pytest.raises(BlockingIOError):
        flock(seen, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_remove_can_be_repeated(folder: PrivateFolder) -> None:
    """Removing the directory deletes symbolic links, but not their targets."""
    folder.write("a", b"x")
    (folder.path / "b.partial").write_bytes(b"x")
    (folder.path / "c").symlink_to(folder.path.parent)
    folder.remove(last="a")
    folder.remove(last="a")
    assert list(folder.path.parent.iterdir()) == []


def test_remove_keeps_unknown_directory(folder: PrivateFolder) -> None:
    """A subdirectory that meshkit didn't create is kept, but the secrets are deleted."""
    folder.write("a", b"x")
    (folder.path / "mine").mkdir()
    with pytest.raises(MeshkitError, match=r"can't delete .*: directory not empty"):
        folder.remove(last="a")
    assert [file.name for file in folder.path.iterdir()] == ["mine"]


def test_file_instead_of_directory_is_refused(folder: PrivateFolder) -> None:
    folder.path.parent.mkdir(mode=0o700)
    folder.path.touch(mode=0o600)
    with pytest.raises(MeshkitError, match=r"can't write .*: file exists"):
        folder.write("a", b"x")
    with pytest.raises(MeshkitError, match=r"can't read .*: not a directory"):
        folder.read("a")
    with pytest.raises(MeshkitError, match=r"can't lock .*: file exists"), folder.locked("it"):
        pass
