"""Start Python programs under the simulation of macOS in startup/sitecustomize.py. A real Mac needs no simulation."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

VARIABLES = {"PYTHONPATH": str(Path(__file__).with_name("startup"))} if sys.platform == "linux" else {}
MESHKIT = str(Path(sys.executable).with_name("meshkit"))


def run_python(*arguments: str, environment: Mapping[str, str] = os.environ) -> subprocess.CompletedProcess[str]:
    """Run Python. The simulation also applies to the Python processes that the program starts."""
    return subprocess.run(
        [sys.executable, *arguments],
        env={**environment, **VARIABLES},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        encoding="utf-8",
        check=False,
        timeout=900,
    )


def run_meshkit(*arguments: str, environment: Mapping[str, str] = os.environ) -> subprocess.CompletedProcess[str]:
    """Run meshkit's command line."""
    return run_python(MESHKIT, *arguments, environment=environment)
