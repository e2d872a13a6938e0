"""Measure the CPU time and the memory of programs in the pods of lab clusters, which run on this machine."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from ctypes import c_int32
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Kube, Manifest
from meshkit.lab import isolation
from meshkit.lab.lab_processes import run

SOCKET_MEMORY = re.compile(r"skmem:\(r(\d+),rb\d+,t\d+,tb\d+,f(\d+),w(\d+)")
"""The received, reserved and queued bytes of a socket in the output of ss(8)."""


def find(kube: Kube, namespace: str, selector: str, program: str = "") -> list[int]:
    """Return the IDs of a program's processes in some pods, or of all. Raise MeshkitError if there are none."""
    found = find_in_pods(kube.list("Pod", namespace, selector=selector), program)
    if not found:
        raise MeshkitError(
            f"no pod with the labels {selector} runs {program or 'a process'}",
            hint=f"list the pods: kubectl --context {kube.context} -n {namespace} get pods",
        )
    return found


def find_lasting(pod: Manifest) -> list[int]:
    """Return the processes of one of meshkit's pods, without the short commands that its shells start."""
    return [pid for program in ("consul", "envoy", "python3", "sh") for pid in find_in_pods([pod], program)]


def find_container(kube: Kube, namespace: str, selector: str, container: str) -> list[int]:
    """Return the IDs of the processes in one container of some pods."""
    return find_in_pods(kube.list("Pod", namespace, selector=selector), "", container)


def find_in_pods(pods: Iterable[Manifest], program: str, container: str = "") -> list[int]:
    """Return the IDs of a program's processes in these pods."""
    containers = [
        status.get("containerID", "").rpartition("/")[2]
        for pod in pods
        for status in get_value(pod, "status.containerStatuses") or ()
        if container in ("", status["name"])
    ]
    return [pid for pid, groups in _list_processes(program) if any(each and each in groups for each in containers)]


def read_memory(pid: int) -> dict[str, int]:
    """Return the bytes of a process, of its pod's TCP buffers, and of its container with these buffers.

    Raise OSError if the process has ended.
    """
    resident = read_size(pid, "VmRSS")
    sockets = run("nsenter", f"--net=/proc/{pid}/ns/net", "ss", "--tcp", "--memory", "--numeric", check=False)
    buffers = count_buffers(sockets)
    lines = Path(f"/proc/{pid}/cgroup").read_text(encoding="ascii").splitlines()
    groups = {controller: path.lstrip("/") for _, controller, path in (line.split(":", 2) for line in lines)}
    if "memory" in groups:  # cgroup v1 doesn't count the buffers of sockets
        container = (
            int((isolation.CGROUP_ROOT / "memory" / groups["memory"] / "memory.usage_in_bytes").read_text()) + buffers
        )
    else:
        container = int((isolation.CGROUP_ROOT / groups[""] / "memory.current").read_text())
    return {"resident": resident, "buffers": buffers, "container": container}


def read_size(pid: int, field: str) -> int:
    """Return the bytes of a field in proc_pid_status(5). Raise OSError if the process has ended."""
    status = Path(f"/proc/{pid}/status").read_text(encoding="latin-1")
    if f"{field}:" not in status:
        raise ProcessLookupError(pid)
    return 1024 * int(status.partition(f"{field}:")[2].split()[0])


def count_buffers(sockets: str) -> int:
    """Return the bytes of all sockets in the output of ss(8), which prints a negative reserve as an unsigned number."""
    return sum(c_int32(int(number)).value for numbers in SOCKET_MEMORY.findall(sockets) for number in numbers)


def _list_processes(program: str) -> Iterator[tuple[int, str]]:
    """Yield the ID and the control groups of each process of a program, or of any if ``program`` is empty."""
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has ended
            if program in ("", (folder / "comm").read_text(encoding="latin-1").strip()):
                yield int(folder.name), (folder / "cgroup").read_text(encoding="latin-1")
