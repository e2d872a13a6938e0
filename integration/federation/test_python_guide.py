"""Run the examples of the Python API's guide on the lab."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from lab_clusters import FIRST, LONGEST_S, SECOND

pytestmark = pytest.mark.lab
GUIDE = (Path(__file__).parents[2] / "docs/guides/python.md").read_text()
FEDERATE, LATENCY, MAINTAIN = re.findall(r"(?s)```python\n(.*?)```", GUIDE)


@pytest.fixture
def run(federated, tmp_path):
    def run_example(text, *options, **variables):
        names = {"aks": FIRST, "eks": SECOND}
        (tmp_path / "test_example.py").write_text(re.sub(r"\b[ae]ks\b", lambda found: names[found[0]], text))
        command, environment = [sys.executable, *options, "test_example.py"], federated.lab.environment | variables
        done = subprocess.run(
            command, env=environment, cwd=tmp_path, capture_output=True, text=True, timeout=LONGEST_S, check=False
        )
        assert (done.returncode, done.stderr) == (0, ""), done.stdout + done.stderr
        return done.stdout

    return run_example


def test_script_federates_and_traces(run):
    output = run(FEDERATE)
    assert "✔ verify" in output
    # Earlier modules and a busy machine can cause warnings.
    assert output.splitlines()[-1].startswith(("healthy", "degraded")), output


@pytest.mark.runs_alone
def test_pytest_asserts_latency(run):
    assert "1 passed" in run(LATENCY, "-m", "pytest")


def test_script_maintains_federation(run, tmp_path):
    assert "would create new gossip key" in run(MAINTAIN, MESHKIT_CA_PASSPHRASE="test")
    assert (tmp_path / "mesh.backup").stat().st_size > 0
