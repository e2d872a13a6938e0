"""Run a benchmark with minimal settings."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any

SCRIPTS = Path(__file__).parent.parent / "scripts"


def run_benchmark(
    name: str, folder: Path, *arguments: str, environment: dict[str, str] | None = None
) -> dict[str, Any]:
    """Run a benchmark and return its results."""
    argv: list[str | Path] = [SCRIPTS / name, "--quick", "--json", folder / "figures.json", *arguments]
    done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert done.stdout.split()[0].isupper()
    return dict(json.loads((folder / "figures.json").read_text()))
