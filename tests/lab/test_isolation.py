"""Test that a lab node's mounts and kernel settings don't affect the machine."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

from meshkit.lab import isolation

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or os.geteuid() != 0, reason="only root on Linux can make mount namespaces"
)

SETTINGS = [f"/proc/sys/{name}" for name in isolation.KERNEL_SETTINGS]


class Machine:
    """A mount namespace that represents the machine, with programs that run until the test ends."""

    def __init__(self, propagation: str, stack: ExitStack) -> None:
        self._stack = stack
        setup = f'mount --make-r{propagation} / && exec "$@"'
        self.pid = self.start(["unshare", "--mount", "--propagation=slave", "sh", "-c", setup, "sh"], inside=False)

    def start(self, wrapper: Sequence[str | Path], *, inside: bool = True) -> int:
        """Start a program through a wrapper, wait until it runs and return its process ID."""
        enter = self._enter(self.pid) if inside else []
        argv = [*enter, *wrapper, "sh", "-c", "echo started && exec sleep infinity"]
        process = self._stack.enter_context(subprocess.Popen(argv, stdout=subprocess.PIPE, text=True))
        self._stack.callback(process.kill)
        assert process.stdout is not None
        assert process.stdout.readline() == "started\n"
        return process.pid

    def run(self, argv: Sequence[str | Path], pid: int | None = None) -> str:
        """Run a command in the namespace of a process (default: the machine)."""
        return subprocess.run([*self._enter(pid or self.pid), *argv], check=True, capture_output=True, text=True).stdout

    @staticmethod
    def _enter(pid: int) -> list[str]:
        return ["nsenter", f"--mount=/proc/{pid}/ns/mnt", "--"]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a folder that the lab's nodes replace with their own. The folder doesn't exist yet."""
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path))
    covered = tmp_path / "covered"
    monkeypatch.setattr(isolation, "FOLDERS", (str(covered),))
    return covered


@pytest.fixture(params=["private", "shared"])
def machine(request: pytest.FixtureRequest) -> Iterator[Machine]:
    """Return a machine with private mounts, as in many containers, or with shared mounts, as with systemd."""
    isolation.make_folders()
    with ExitStack() as stack:
        yield Machine(request.param, stack)


def test_mounts_are_visible_only_to_containerd_and_kubelet(machine: Machine, tmp_path: Path) -> None:
    """The mounts of containerd and the kubelet are visible to both programs, but not to the machine."""
    volume, container = tmp_path / "volume", tmp_path / "container"
    volume.mkdir()
    container.mkdir()
    containerd = machine.start(isolation.isolate_containerd([], tmp_path / "run"))
    kubelet = machine.start(isolation.isolate_kubelet([], containerd, tmp_path / "settings"))
    machine.run(["mount", "-t", "tmpfs", "volume", volume], kubelet)
    machine.run(["mount", "-t", "tmpfs", "container", container], containerd)
    for pid in (containerd, kubelet):
        machine.run(["mountpoint", volume], pid)
        machine.run(["mountpoint", container], pid)
    assert str(tmp_path) not in machine.run(["cat", "/proc/self/mountinfo"])


def test_only_kubelet_sees_its_settings(machine: Machine, tmp_path: Path) -> None:
    """The kubelet reads the kernel settings that it requires. Its changes don't affect the real settings."""
    before = machine.run(["cat", *SETTINGS])
    containerd = machine.start(isolation.isolate_containerd([], tmp_path / "run"))
    kubelet = machine.start(isolation.isolate_kubelet([], containerd, tmp_path / "settings"))
    wanted = [str(value) for value in isolation.KERNEL_SETTINGS.values()]
    assert machine.run(["cat", *SETTINGS], kubelet).split() == wanted
    machine.run(["sh", "-c", 'for file in "$@"; do echo 7 > "$file"; done', "sh", *SETTINGS], kubelet)
    assert machine.run(["cat", *SETTINGS], containerd) == machine.run(["cat", *SETTINGS]) == before


def test_covered_folders_contain_files_of_node(machine: Machine, tmp_path: Path, folder: Path) -> None:
    (folder / "machine").touch()
    containerd = machine.start(isolation.isolate_containerd([], tmp_path / "run"))
    kubelet = machine.start(isolation.isolate_kubelet([], containerd, tmp_path / "settings"))
    machine.run(["touch", folder / "node"], containerd)
    assert machine.run(["ls", folder], kubelet) == "node\n"
    assert machine.run(["ls", folder]) == "machine\n"


def test_remove_folders_deletes_only_folders_of_lab(folder: Path) -> None:
    """Folders that existed before the lab or that other programs use are kept."""
    isolation.make_folders()
    isolation.make_folders()
    isolation.remove_folders()
    assert not folder.exists()
    isolation.make_folders()
    (folder / "other").touch()
    isolation.remove_folders()
    (folder / "other").unlink()
    isolation.make_folders()
    isolation.remove_folders()
    assert folder.exists()
