"""Create and remove the control group for the pods of a lab node."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from pathlib import Path

from meshkit.lab.topology import Node
from meshkit.lab.waiting import wait_until

ROOT = Path("/sys/fs/cgroup")
REMOVE_TIMEOUT_S = 10
SHARES = {"cpu.shares": 20 * 1024, "cpu.weight": 20 * 100}
"""CPU weight of a cluster's pods, for cgroup v1 and v2. The weight is 20 times the default.

With the default weight, Envoy starts slowly on a busy machine.
"""


def name(node: Node) -> str:
    """Return the name of a node's control group."""
    return f"meshkit-{node.name}"


def create(node: Node) -> None:
    """Create a node's control group. With cgroup v1, a new group has no CPUs, so copy the parent group's CPUs."""
    for root in _roots():
        folder = root / name(node)
        folder.mkdir(exist_ok=True)
        for file in ("cpuset.cpus", "cpuset.mems"):
            if root != ROOT and (root / file).exists():
                (folder / file).write_text((root / file).read_text())
        for file, value in SHARES.items():
            if (folder / file).exists():
                (folder / file).write_text(f"{value // node.cluster.node_count}\n")


def remove(node: Node) -> None:
    """Remove a node's control group with its child groups. Kill all processes in the groups first."""
    for root in _roots():
        folder = root / name(node)
        wait_until(partial(_try_remove, folder), REMOVE_TIMEOUT_S, f"processes in control group {folder} to end")


def _try_remove(folder: Path) -> bool:
    """Try to remove a control group with its child groups. Return False if a group is still in use."""
    for group in sorted(folder.glob("**/"), key=lambda path: len(path.parts), reverse=True):
        try:
            group.rmdir()
        except FileNotFoundError:
            continue
        except OSError:
            return False
    return True


def _roots() -> Iterator[Path]:
    """Yield the root of the control groups. With cgroup v1, yield the root of each controller."""
    if (ROOT / "cgroup.controllers").exists():  # cgroup v2
        yield ROOT
        return
    for folder in ROOT.iterdir():
        if folder.is_dir() and not folder.is_symlink() and (folder / "cgroup.procs").exists():
            yield folder
