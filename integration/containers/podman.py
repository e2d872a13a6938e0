"""Run a Podman that shares no images or containers with the machine, and that ends with the tests."""

from __future__ import annotations

import os
import resource
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from linux_only import require_linux, require_programs, require_root
from meshkit.lab.lab_processes import wait_until

READY_S = 120.0
SUPERVISOR = """
for folder in /var/lib/containers /run/containers /run/libpod /run/runc /dev/shm; do
  mkdir -p $folder && mount -t tmpfs tmpfs $folder || exit
done
podman system service --time 0 "$1" &
read -r _
podman rm --all --force --time 0
"""
"""The first process of new PID and mount namespaces. It ends when pytest closes its input or is killed.

Linux then ends the other processes and frees the storage. Only control groups would remain without ``podman rm``.
"""

STORAGE = """
[storage]
driver = "overlay"
graphroot = "/var/lib/containers/storage"
runroot = "/run/containers/storage"
"""

SETTINGS = """
[containers]
# Podman's defaults can exceed the limits of the machine, which even root can't always raise.
default_ulimits = ["nofile={files}:{files}", "nproc={processes}:{processes}"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
image_copy_tmp_dir = "/var/lib/containers"
runtime = "runc"
"""

REGISTRIES = """
[[registry]]
location = "docker.io"
blocked = true
"""


@dataclass(frozen=True)
class Podman:
    """A running Podman. ``url`` is the address of its Docker API."""

    url: str
    pid: int
    environment: dict[str, str]

    def run(self, *arguments: str | Path) -> str:
        """Run a command of Podman without a network, and return its output. Paths must be absolute."""
        enter = ["nsenter", f"--mount=/proc/{self.pid}/ns/mnt", f"--pid=/proc/{self.pid}/ns/pid_for_children"]
        command = [*enter, "unshare", "--net", "podman", *arguments]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"podman {arguments[0]} failed:\n{done.stdout}{done.stderr}"
        return done.stdout


@contextmanager
def start_podman(folder: Path) -> Iterator[Podman]:
    """Start Podman with its settings and its socket in a folder, whose path must be short."""
    require_linux("Podman")
    require_root("Podman")
    require_programs("podman", "runc")
    socket = folder / "podman.sock"
    url = f"unix://{socket}"
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder)} | _write_settings(folder)
    command = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", SUPERVISOR, "sh", url]
    # In a process group of its own, the supervisor can still clean up after Ctrl-C.
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, process_group=0) as process:
        wait_until(socket.exists, READY_S, "Podman's socket")
        yield Podman(url, process.pid, environment)


def _write_settings(folder: Path) -> dict[str, str]:
    """Write Podman's configuration files, and return the environment variables that select them."""
    _, files = resource.getrlimit(resource.RLIMIT_NOFILE)
    _, processes = resource.getrlimit(resource.RLIMIT_NPROC)
    texts = {
        "CONTAINERS_CONF": SETTINGS.format(files=files, processes=processes),
        "CONTAINERS_STORAGE_CONF": STORAGE,
        "CONTAINERS_REGISTRIES_CONF": REGISTRIES,
    }
    for variable, text in texts.items():
        (folder / variable).write_text(text)
    return {variable: str(folder / variable) for variable in texts}
