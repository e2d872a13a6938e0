"""Run commands, and start, find, wait for and kill the background processes of lab clusters.

The lab has no daemon and stores no process IDs. Each background process has the environment variable
``MESHKIT_LAB_CLUSTER`` with the name of its cluster or node. So any later command finds the processes in /proc, also
those of a killed run.

A wait ends early if a program that it needs has ended, and then shows the end of that program's log. Ctrl-C ends the
waits of all threads.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.redaction import shorten
from meshkit.lab.topology import Cluster, Node

POLL_S = 0.1

_interrupted = threading.Event()


def interrupt() -> None:
    """End all calls of ``wait_until`` in all threads. Ctrl-C alone interrupts only the main thread."""
    _interrupted.set()


def wait_until(
    condition: Callable[[], bool], timeout_s: float, what: str, *, hint: str = "", poll_s: float = POLL_S
) -> None:
    """Wait until ``condition`` returns True. Raise DeadlineError after the timeout, with ``what`` in the message."""
    end = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= end:
            raise DeadlineError(f"timed out after {timeout_s:g} s while waiting for {what}", hint=hint)
        if _interrupted.wait(poll_s):
            raise MeshkitError(f"interrupted while waiting for {what}")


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


def list_processes(cluster: str) -> tuple[int, ...]:
    """Return the IDs of all processes of a cluster, including the processes in its pods."""
    pids = (int(entry.name) for entry in os.scandir("/proc") if entry.name.isdigit())
    return tuple(pid for pid in pids if pid != os.getpid() and _belongs_to(cluster, pid))


def kill_all(cluster: str) -> None:
    """Kill all processes of a cluster and wait until they have ended."""

    def have_ended() -> bool:
        left = list_processes(cluster)
        for pid in left:
            _kill(pid)
        return not left

    try:
        wait_until(have_ended, KILL_TIMEOUT_S, "processes to end")
    except DeadlineError as error:
        left = ",".join(map(str, list_processes(cluster)))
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


READY_TIMEOUT_S = 120
LAST_LINES = 10
CLOUD = "meshkit.lab.cloud"
TRAFFIC = "meshkit.lab.traffic.controller"
INOTIFY = "meshkit.lab.strict.inotify"
MODULES = (CLOUD, TRAFFIC, INOTIFY)


def find_running(owner: Cluster | Node) -> dict[str, int]:
    """Return a process ID for each program of a cluster or node. MODULES are listed by their names."""
    return {_program(pid): pid for pid in list_processes(owner.name)}


def get_log(owner: Cluster | Node, name: str) -> Path:
    """Return the path of a program's log."""
    return owner.folder / "log" / f"{name}.log"


def wait_for_programs(
    owner: Cluster | Node,
    condition: Callable[[], bool],
    what: str,
    started: dict[str, int],
    timeout_s: float = READY_TIMEOUT_S,
) -> None:
    """Wait until a condition is True. Raise MeshkitError after the timeout, or if a process in ``started`` ends."""

    def is_met() -> bool:
        for name, pid in started.items():
            if not is_alive(pid):
                raise create_exit_error(owner, name)
        try:
            return condition()
        except ConnectionError:  # an API server that has just started can close a connection without a response
            return False

    try:
        wait_until(is_met, timeout_s, what)
    except DeadlineError as error:
        path = get_log(owner, next(reversed(started), "kube-apiserver"))
        raise DeadlineError(
            f"{what} is not ready after {timeout_s} s",
            hint=f"read the logs: less {shlex.quote(str(path.parent))}/*",
            detail=f"last lines of {path}:\n{_last_lines(path)}",
            scope=owner.name,
        ) from error


def create_exit_error(owner: Cluster | Node, name: str) -> MeshkitError:
    """Return the error for a program that has ended, with the end of its log."""
    log = get_log(owner, name)
    return MeshkitError(
        f"{name} ended unexpectedly",
        hint=f"read the log: less {shlex.quote(str(log))}",
        detail=_last_lines(log),
        scope=owner.name,
    )


def _last_lines(path: Path) -> str:
    return shorten(path.read_text(errors="replace"), LAST_LINES, keep="last lines") if path.exists() else ""


def _program(pid: int) -> str:
    """Return the name of the program that a process runs, or the module's name for one of MODULES."""
    folder = Path("/proc") / str(pid)
    try:
        words = (folder / "cmdline").read_bytes().split(b"\0")
        modules = [module for module in MODULES if module.encode() in words]
        return modules[0] if modules else (folder / "exe").resolve().name
    except OSError:
        return ""
