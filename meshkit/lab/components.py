"""Start the programs of a lab cluster or node, find them again, and wait for them."""

from __future__ import annotations

import shlex
from collections.abc import Callable
from pathlib import Path

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.redaction import shorten
from meshkit.lab.command import is_alive, processes
from meshkit.lab.topology import Cluster, Node
from meshkit.lab.waiting import wait_until

READY_TIMEOUT_S = 120
LAST_LINES = 10
CLOUD = "meshkit.lab.cloud"
TRAFFIC = "meshkit.lab.traffic.controller"
INOTIFY = "meshkit.lab.strict.inotify"
MODULES = (CLOUD, TRAFFIC, INOTIFY)


def find_running(owner: Cluster | Node) -> dict[str, int]:
    """Return a process ID for each program of a cluster or node. MODULES are listed by their names."""
    return {_program(pid): pid for pid in processes(owner.name)}


def get_log(owner: Cluster | Node, name: str) -> Path:
    """Return the path of a program's log."""
    return owner.folder / "log" / f"{name}.log"


def wait(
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
