"""Run commands, and start, find and kill the background processes of lab clusters.

Background processes have the environment variable ``MESHKIT_LAB_CLUSTER``, so that ``lab down`` also finds the
processes of killed runs.
"""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.redaction import shorten
from meshkit.lab.waiting import wait_until

VARIABLE = "MESHKIT_LAB_CLUSTER"
KILL_TIMEOUT_S = 20


def run(*argv: str | Path, check: bool = True, text: str | None = None) -> str:
    """Run a command with ``text`` as stdin and return its stdout. Raise MeshkitError if the command fails."""
    words = [str(word) for word in argv]
    done = subprocess.run(words, input=text, capture_output=True, text=True, check=False)
    if check and done.returncode:
        output = shorten((done.stderr or done.stdout).strip(), 1500, keep="end")
        raise MeshkitError(
            f"{Path(words[0]).name} failed with exit code {done.returncode}", detail=f"$ {' '.join(words)}\n{output}"
        )
    return done.stdout


def spawn(cluster: str, log: Path, argv: Sequence[str | Path], *, namespace: str = "", group: int | None = None) -> int:
    """Start a background process, optionally in a network namespace or with a Unix group, and return its process ID."""
    # "ip netns exec" would create a mount namespace, where containerd can't see the volumes that the kubelet mounts.
    prefix = ["nsenter", f"--net=/run/netns/{namespace}", "--"] if namespace else []
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("ab") as output:
        process = subprocess.Popen(
            [*prefix, *(str(word) for word in argv)],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            env=os.environ | {VARIABLE: cluster},
            start_new_session=True,
            cwd="/",
            group=group,
        )
    return process.pid


def is_alive(pid: int) -> bool:
    """Return whether a process is running and not a zombie."""
    try:
        return _state(Path("/proc") / str(pid)) != "Z"
    except OSError:
        return False


def processes(cluster: str) -> tuple[int, ...]:
    """Return the IDs of all processes of a cluster, including the processes in its pods."""
    pids = (int(entry.name) for entry in os.scandir("/proc") if entry.name.isdigit())
    return tuple(pid for pid in pids if pid != os.getpid() and _belongs_to(cluster, pid))


def kill_all(cluster: str) -> None:
    """Kill all processes of a cluster and wait until they have ended."""

    def have_ended() -> bool:
        left = processes(cluster)
        for pid in left:
            _kill(pid)
        return not left

    try:
        wait_until(have_ended, KILL_TIMEOUT_S, "processes to end")
    except DeadlineError as error:
        left = ",".join(map(str, processes(cluster)))
        raise DeadlineError(
            f"can't end processes {left}", hint=f"check the state of the processes: ps -l -p {left}", scope=cluster
        ) from error


def kill(pid: int) -> None:
    """Kill one process, and wait until all its threads have ended, so that its ports are free."""

    def has_ended() -> bool:
        try:
            return not is_alive(pid) and len(list(Path(f"/proc/{pid}/task").iterdir())) <= 1
        except OSError:
            return True

    _kill(pid)
    wait_until(has_ended, KILL_TIMEOUT_S, f"process {pid} to end")


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, os.WNOHANG)
    except (ProcessLookupError, ChildProcessError):
        return


def _belongs_to(cluster: str, pid: int) -> bool:
    """Return whether a process belongs to a cluster, based on its environment and control group. Ignore zombies."""
    folder = Path("/proc") / str(pid)
    try:
        if _state(folder) == "Z":
            return False
        if f"{VARIABLE}={cluster}".encode() in (folder / "environ").read_bytes().split(b"\0"):
            return True
        groups = (folder / "cgroup").read_text()
    except (OSError, ValueError):
        return False
    return any(line.split(":", 2)[2].startswith(f"/meshkit-{cluster}/") for line in groups.splitlines())


def _state(folder: Path) -> str:
    return (folder / "stat").read_text().rpartition(")")[2].split()[0]
