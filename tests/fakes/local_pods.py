"""Run the commands of exec as processes on this machine."""

from __future__ import annotations

import os
import select
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress

from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.clusters.programs.pod_program import LOADER

MEMFD_SUBSTITUTE = """\
import os, tempfile
memory = tempfile.TemporaryFile()
os.memfd_create = lambda name: memory.fileno()
"""
"""Code for a Python without memfd_create, such as conda-forge's. The images of pods have that function."""


def adapt_command(command: Sequence[str]) -> list[str]:
    """Return a pod's command for the Python that runs the tests."""
    loader = LOADER if hasattr(os, "memfd_create") else MEMFD_SUBSTITUTE + LOADER
    return [{"python3": sys.executable, LOADER: loader}.get(word, word) for word in command]


class LocalExecution:
    """A process with the methods of an ``Execution``."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin
        assert process.stdout
        self._input = process.stdin
        self._output = process.stdout

    def send(self, data: bytes) -> None:
        with suppress(BrokenPipeError):  # the API server accepts input for a command that has ended
            os.write(self._input.fileno(), data)

    def lines(self, until: float, _stopped: Callable[[], bool]) -> Iterator[bytes]:
        rest = b""
        while select.select([self._output], [], [], max(0.0, until - time.monotonic()))[0]:
            part = os.read(self._output.fileno(), 1 << 16)
            if not part:
                return
            *whole, rest = (rest + part).split(b"\n")
            yield from whole
        raise DeadlineError("the command did not end in time")


class LocalPods:
    """A client with only ``exec``. The container ``distroless`` has no programs. ``processes`` has all that started."""

    def __init__(self, prefix: Sequence[str] = ()) -> None:
        self._prefix = prefix
        self.processes: list[subprocess.Popen[bytes]] = []

    @contextmanager
    def exec(self, _pod: str, _namespace: str, container: str, command: Sequence[str]) -> Iterator[LocalExecution]:
        """Start a process. Afterwards, close its stdin as the API server does, and wait until it ends by itself."""
        if container == "distroless":
            raise MeshkitError("executable file not found")
        words = adapt_command([*self._prefix, *command])
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            self.processes.append(process)
            yield LocalExecution(process)
