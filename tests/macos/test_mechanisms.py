"""Repeat the tests of the probe loop and the mechanisms under the simulation of macOS."""

from __future__ import annotations

from pathlib import Path

import pytest

from macos import simulation

PROBES = Path(__file__).parents[1] / "probes"
MECHANISMS = ("tcp", "echo", "udp", "dns", "icmp", "tls")
"""The other mechanisms use sockets only through these."""


@pytest.mark.long
def test_probe_tests_pass_without_linux(tmp_path: Path) -> None:
    files = [PROBES / "transport/test_probe_loop.py", PROBES / "transport/test_host_names.py"]
    files += [PROBES / "mechanisms" / f"test_{name}.py" for name in MECHANISMS]

    done = simulation.run_python("-m", "pytest", "-q", "-pno:cacheprovider", f"--basetemp={tmp_path}", *map(str, files))

    assert done.returncode == 0, done.stdout + done.stderr
