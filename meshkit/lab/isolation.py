"""Keep lab nodes apart from this machine, and remove what they leave without touching the user's files.

containerd and the kubelet run in mount namespaces, where the node's own folders and files are mounted over the
machine's folders and kernel parameters. These mounts end with the node's processes. The pods of each node have their
own control group.

This process can't see the nodes' mounts. So any mount in a lab's folder is the user's, and ``delete_folder`` refuses to
delete such a folder.
"""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import wait_until
from meshkit.lab.topology import Node, lab_folder

FOLDERS = ("/run/containerd", "/var/lib/cni", "/var/lib/kubelet", "/var/log/containers")
"""Folders that containerd and the kubelet always use, over which each node mounts its own folders.

In a shared /var/lib/kubelet, for example, a starting kubelet would delete the sockets of other kubelets.
"""

KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}
"""Kernel parameters with the values that the kubelet requires (see setupKernelTunables() in Kubernetes 1.34).

With ``protectKernelDefaults``, the kubelet fails if a parameter has another value, instead of changing the parameter.
"""


def make_folders() -> None:
    """Create missing folders in FOLDERS as mount points, and record the created folders for ``remove_folders``."""
    missing = [folder for folder in FOLDERS if not Path(folder).exists()]
    with _created_folders().open("a") as file:
        file.writelines(f"{folder}\n" for folder in missing)
    for folder in missing:
        Path(folder).mkdir()


def remove_folders() -> None:
    """Remove the folders that ``make_folders`` created. Keep folders that contain files of other programs."""
    record = _created_folders()
    if record.exists():
        for folder in record.read_text().splitlines():
            with suppress(OSError):
                Path(folder).rmdir()
    record.unlink(missing_ok=True)


def isolate_containerd(argv: Sequence[str | Path], folder: Path) -> list[str | Path]:
    """Return a command that runs containerd in a mount namespace, where subfolders of ``folder`` replace FOLDERS."""
    # The kubelet's namespace shares these mounts, because containerd and the kubelet use each other's mounts.
    steps = [["mount", "--make-rshared", "/"]]
    for path in FOLDERS:
        source = get_replacement(folder, path)
        source.mkdir(parents=True, exist_ok=True)
        steps.append(["mount", "--bind", str(source), path])
    # "slave": if the user unmounts a disk on the machine, it is also unmounted here and doesn't stay in use.
    return ["unshare", "--mount", "--propagation=slave", *_run_first(steps), *argv]


def get_replacement(folder: Path, path: str) -> Path:
    """Return the subfolder of ``folder`` that containerd sees in place of one of FOLDERS."""
    return folder / path.strip("/").replace("/", ".")


def isolate_kubelet(argv: Sequence[str | Path], containerd_pid: int, folder: Path) -> list[str | Path]:
    """Return a command that runs the kubelet in a mount namespace. Write files with KERNEL_SETTINGS to ``folder``."""
    folder.mkdir(exist_ok=True)
    # containerd's namespace must not have these mounts. If a part of /proc is covered, containers with a user namespace
    # can't mount /proc.
    steps: list[list[str]] = [["mount", "--make-private", "/proc"]]
    for name, value in KERNEL_SETTINGS.items():
        file = folder / name.replace("/", ".")
        file.write_text(f"{value}\n")
        steps.append(["mount", "--bind", str(file), f"/proc/sys/{name}"])
    enter = ["nsenter", f"--mount=/proc/{containerd_pid}/ns/mnt", "--"]
    return [*enter, "unshare", "--mount", "--propagation=unchanged", *_run_first(steps), *argv]


def _created_folders() -> Path:
    return lab_folder() / "made-folders"


def _run_first(steps: Sequence[Sequence[str]]) -> list[str]:
    """Return a command prefix that runs ``steps`` before the command that follows the prefix."""
    return ["--", "sh", "-c", " && ".join([*map(shlex.join, steps), 'exec "$@"']), "sh"]


CGROUP_ROOT = Path("/sys/fs/cgroup")
REMOVE_TIMEOUT_S = 10
SHARES = {"cpu.shares": 20 * 1024, "cpu.weight": 20 * 100}
"""CPU weight of a cluster's pods, for cgroup v1 and v2. The weight is 20 times the default.

With the default weight, Envoy starts slowly on a busy machine.
"""


def get_cgroup_name(node: Node) -> str:
    """Return the name of a node's control group."""
    return f"meshkit-{node.name}"


def create_cgroup(node: Node) -> None:
    """Create a node's control group. With cgroup v1, a new group has no CPUs, so copy the parent group's CPUs."""
    for root in _list_cgroup_roots():
        folder = root / get_cgroup_name(node)
        folder.mkdir(exist_ok=True)
        for file in ("cpuset.cpus", "cpuset.mems"):
            if root != CGROUP_ROOT and (root / file).exists():
                (folder / file).write_text((root / file).read_text())
        for file, value in SHARES.items():
            if (folder / file).exists():
                (folder / file).write_text(f"{value // node.cluster.node_count}\n")


def remove_cgroup(node: Node) -> None:
    """Remove a node's control group with its child groups. Kill all processes in the groups first."""
    for root in _list_cgroup_roots():
        folder = root / get_cgroup_name(node)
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


def _list_cgroup_roots() -> Iterator[Path]:
    """Yield the root of the control groups. With cgroup v1, yield the root of each controller."""
    if (CGROUP_ROOT / "cgroup.controllers").exists():  # cgroup v2
        yield CGROUP_ROOT
        return
    for folder in CGROUP_ROOT.iterdir():
        if folder.is_dir() and not folder.is_symlink() and (folder / "cgroup.procs").exists():
            yield folder


OCTAL = re.compile(r"\\([0-7]{3})")


def delete_folder(folder: Path) -> None:
    """Delete a folder if it exists. If the folder is a symbolic link or contains mounts, only raise MeshkitError."""
    check_deletable(folder)
    if not folder.exists():
        return
    try:
        shutil.rmtree(folder)
    except OSError as error:
        raise MeshkitError(f"can't delete {folder}: {error}") from error


def check_deletable(folder: Path) -> None:
    """Raise MeshkitError if a folder is a symbolic link, or if a file system is mounted at or below the folder."""
    if folder.is_symlink():
        raise MeshkitError(
            f"can't delete {folder}: it is a symbolic link to {folder.readlink()}",
            hint=f"delete the symbolic link: rm {shlex.quote(str(folder))}",
        )
    if places := list_mounts(folder):
        raise MeshkitError(
            f"can't delete {folder}: a file system is mounted at {' and '.join(places)}",
            hint=f"unmount the file system: umount {shlex.join(places)}",
        )


def list_mounts(folder: Path) -> tuple[str, ...]:
    """Return the mount points at or below a folder, starting with the newest mount."""
    # The kernel writes real paths. It escapes line feeds, but not the other characters at which splitlines() splits.
    text = Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape")
    places = [_unescape(line.split(" ")[4]) for line in text.split("\n") if line]
    real = folder.resolve()
    return tuple(place for place in reversed(places) if Path(place).is_relative_to(real))


def _unescape(text: str) -> str:
    """Decode a path from /proc/self/mountinfo, where octal numbers replace spaces and backslashes."""
    return OCTAL.sub(lambda match: chr(int(match[1], 8)), text)
