"""Compare an exposure with a plain load balancer while nodes fail, with scripts/bench-nodes and its own clusters."""

import json
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.runs_alone, pytest.mark.lab]

SCRIPT = Path(__file__).parents[2] / "scripts" / "bench-nodes"


def test_exposure_recovers_before_plain_service_and_survives_drains(tmp_path):
    file = tmp_path / "figures.json"

    done = subprocess.run(
        [SCRIPT, "--quick", "--json", file, "serving_proxy", "drain"], capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout + done.stderr
    figures = json.loads(file.read_text())
    lost = figures["serving_proxy"]["routes"]
    assert lost["expose, kept"]["last_failure_s"] < lost["plain, new"]["last_failure_s"]
    assert lost["expose, new"]["failed"] < lost["plain, new"]["failed"]
    drained = figures["drain"]["routes"]
    assert (drained["expose, kept"]["failed"], drained["expose, new"]["failed"]) == (0, 0)
