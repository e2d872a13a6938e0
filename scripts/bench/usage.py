"""Measure the CPU time and peak memory of a process.

``ru_maxrss`` alone is wrong for that, because a process starts with the peak memory of its parent.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

LAUNCHER = """\
import os, sys
output = [(os.POSIX_SPAWN_OPEN, 1, os.devnull, os.O_WRONLY, 0)]
_, status, usage = os.wait4(os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ, file_actions=output), 0)
print(os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime, usage.ru_maxrss)
"""
"""A parent that is smaller than any measured command."""

BYTES_PER_UNIT = 1 if sys.platform == "darwin" else 1024
"""The unit of ``ru_maxrss``."""


@dataclass(frozen=True)
class Usage:
    """The outcome of a command. The memory is that of its largest process."""

    exit_code: int
    stderr: str
    cpu_s: float
    memory_mb: float


def run(words: Sequence[str | Path], **options: Any) -> Usage:
    """Run a command without input, and discard its standard output. ``options`` are those of ``subprocess.run``."""
    done = subprocess.run(
        [sys.executable, "-S", "-c", LAUNCHER, *words],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
        **options,
    )
    code, cpu_s, memory = done.stdout.split()
    return Usage(int(code), done.stderr, float(cpu_s), int(memory) * BYTES_PER_UNIT / 1e6)


def read_peak_mb(pid: int) -> float:
    """Return the peak memory of a process without its children, or 0 if it has ended."""
    try:
        status = Path(f"/proc/{pid}/status").read_text(encoding="ascii")
    except OSError:
        return 0.0
    return sum(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmHWM:")) * 1024 / 1e6
