"""Run the benchmark of captures with few packets. It needs no clusters."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

pytestmark = pytest.mark.long
SCRIPT = Path(__file__).parents[1] / "scripts" / "bench-capture"


def test_bench_capture_compares_meshkit_with_tcpdump_and_tshark(tmp_path: Path) -> None:
    file = tmp_path / "figures.json"
    done = subprocess.run([SCRIPT, "--quick", "--json", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    figures = json.loads(file.read_text())
    assert figures.keys() == {"pod", "long", "long_file", "short", "short_file"}
    assert len(done.stdout.splitlines()) == 1 + len(figures)
    for name, found in figures.items():
        assert (found["peer"], found["lost"]) == ("tcpdump" if name == "pod" else "tshark", 0)
        assert found["ratio"] > 0
