"""Start processes that end with the benchmark, compile C programs, and measure the resources of processes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import run

PARTS = Path(__file__).parent
PROBER_CORE = 0
OTHER_CORE = 1
TICKS = os.sysconf("SC_CLK_TCK")


class Ground:
    """A temporary folder and the processes that use it. When ``stack`` closes, all processes end."""

    def __init__(self, folder: Path, stack: ExitStack, python: str = sys.executable) -> None:
        self.python = python
        self.folder = folder
        self.stack = stack

    def compile(self, name: str) -> Path:
        """Compile a C program of this package into the temporary folder, and return the path of the binary."""
        compiler = shutil.which("cc") or shutil.which("gcc")
        if compiler is None:
            raise MeshkitError("no C compiler found", hint="install gcc: apt-get install gcc libc6-dev")
        target = self.folder / name
        if not target.exists():
            run(compiler, "-O2", "-w", "-o", target, PARTS / f"{name}.c")
        return target

    def start(
        self, *argv: object, core: int = OTHER_CORE, namespace: str = "", **options: Any
    ) -> subprocess.Popen[str]:
        """Start a program on a CPU core, optionally in a network namespace.

        The program ends with the benchmark. Its log is in the temporary folder.
        """
        prefix = ["taskset", "-c", str(core % (os.cpu_count() or 1))]
        if namespace:
            prefix += ["nsenter", f"--net=/run/netns/{namespace}"]
        log = self.stack.enter_context((self.folder / f"{Path(str(argv[0])).name}.log").open("a"))
        options = {"stdout": log, "stderr": log, **options}
        process: subprocess.Popen[str] = subprocess.Popen([*prefix, *map(str, argv)], text=True, **options)
        self.stack.callback(end, process)
        return process

    def log(self, program: str) -> str:
        """Return the end of a program's log, for an error message."""
        return (self.folder / f"{program}.log").read_text(encoding="utf-8")[-1500:]

    def respond(self, namespace: str = "") -> subprocess.Popen[str]:
        """Start the responder and wait until it listens."""
        responder = self.start(self.compile("responder"), namespace=namespace, stdout=subprocess.PIPE)
        if not responder.stdout or responder.stdout.readline() != "ready\n":
            raise MeshkitError(
                "the responder can't listen on ports 7001 to 7003",
                hint="end the programs that use these ports: ss --listening --processes",
            )
        return responder


def end(process: subprocess.Popen[str]) -> None:
    """End a process, if it still runs."""
    process.terminate()
    try:
        process.wait(5)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def cpu_s(pid: int, *, with_children: bool = False) -> float:
    """Return the CPU time that a process has used, in seconds. Children count after their end."""
    fields = Path(f"/proc/{pid}/stat").read_text(encoding="ascii").rpartition(")")[2].split()
    return sum(map(int, fields[11 : 15 if with_children else 13])) / TICKS


def quantile(values: Sequence[float], share: float) -> float:
    """Return the value below which this share of the values is, such as the median for 0.5."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(share * len(ordered)))]
