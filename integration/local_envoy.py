"""Run Envoy on loopback."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until


@contextmanager
def run(
    folder: Path,
    bootstrap: object,
    *options: str,
    is_started: Callable[[], bool] | None = None,
    program: Path | None = None,
) -> Iterator[subprocess.Popen[bytes]]:
    """Run Envoy in a folder, where it writes envoy.log. Wait until it has started, as ``is_started`` may define.

    ``program`` replaces the Envoy of new federations.
    """
    (folder / "bootstrap.json").write_text(json.dumps(bootstrap))
    log = folder / "envoy.log"
    command = [
        "setpriv",
        "--pdeathsig=KILL",
        str(program or toolchain.proxy_envoy()),
        "--config-path",
        "bootstrap.json",
    ]
    command += ["--concurrency", "1", "--disable-hot-restart", *options]
    with log.open("w") as file, subprocess.Popen(command, cwd=folder, stdout=file, stderr=file) as process:

        def has_started() -> bool:
            assert process.poll() is None, log.read_text()[-3000:]
            return is_started() if is_started else "starting workers" in log.read_text()

        try:
            wait_until(has_started, 120, "the start of Envoy")
            yield process
        finally:
            process.kill()
