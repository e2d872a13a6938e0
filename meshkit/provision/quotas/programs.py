"""Run the read-only commands of the clouds' programs."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from typing import IO, Any

from meshkit.base.errors import MeshkitError
from meshkit.base.redaction import shorten
from meshkit.clusters.backends.clock import Clock

TIMEOUT_S = 180.0
"""The limit for one command. ``az vm list-skus`` downloads megabytes."""

POLL_S = 0.02
MAX_QUOTE = 300


class Programs:
    """Runs each command only once, and keeps its output or its error."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._results: dict[str, Any] = {}

    def ask(self, command: str) -> Any:
        """Return the JSON output of a command whose words have no spaces. Raise MeshkitError if it fails."""
        if command not in self._results:
            try:
                self._results[command] = self._run(command.split())
            except MeshkitError as error:
                self._results[command] = error
        if isinstance(result := self._results[command], MeshkitError):
            raise result
        return result

    def _run(self, argv: list[str]) -> Any:
        if not shutil.which(argv[0]):
            raise MeshkitError(f"{argv[0]} is not installed")
        title = " ".join(argv[:3])
        with tempfile.TemporaryFile() as output, tempfile.TemporaryFile() as errors:
            try:
                process = subprocess.Popen(
                    argv, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, start_new_session=True
                )
            except OSError as error:
                raise MeshkitError(f"can't start {argv[0]}: {error.strerror}") from error
            if self._wait(process, title):
                raise MeshkitError(f"{title} failed: {shorten(' '.join(_read(errors).split()), MAX_QUOTE)}")
            try:
                return json.loads(_read(output))
            except ValueError as error:
                raise MeshkitError(f"{title} printed no JSON") from error

    def _wait(self, process: subprocess.Popen[bytes], title: str) -> int:
        deadline = self._clock.monotonic() + TIMEOUT_S
        try:
            while process.poll() is None and self._clock.monotonic() < deadline:
                self._clock.sleep(POLL_S)
        finally:
            if is_running := process.poll() is None:
                with suppress(ProcessLookupError, PermissionError):  # macOS reports EPERM for zombies
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        if is_running:
            raise MeshkitError(f"{title} did not finish within {TIMEOUT_S:g} s")
        return process.returncode


def _read(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read().decode(errors="replace")
