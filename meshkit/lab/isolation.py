"""Prevent containerd and the kubelet from changing the machine's mounts, folders and kernel settings.

Both programs run in mount namespaces, where the node's own folders and files are mounted over the machine's folders and
kernel parameters. These mounts end with the node's processes.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from meshkit.lab.topology import lab_folder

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


def containerd(argv: Sequence[str | Path], folder: Path) -> list[str | Path]:
    """Return a command that runs containerd in a mount namespace, where subfolders of ``folder`` replace FOLDERS."""
    # The kubelet's namespace shares these mounts, because containerd and the kubelet use each other's mounts.
    steps = [["mount", "--make-rshared", "/"]]
    for path in FOLDERS:
        source = replacement(folder, path)
        source.mkdir(parents=True, exist_ok=True)
        steps.append(["mount", "--bind", str(source), path])
    # "slave": if the user unmounts a disk on the machine, it is also unmounted here and doesn't stay in use.
    return ["unshare", "--mount", "--propagation=slave", *_run_first(steps), *argv]


def replacement(folder: Path, path: str) -> Path:
    """Return the subfolder of ``folder`` that containerd sees in place of one of FOLDERS."""
    return folder / path.strip("/").replace("/", ".")


def kubelet(argv: Sequence[str | Path], containerd_pid: int, folder: Path) -> list[str | Path]:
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
