"""Run the main commands against the lab, under the simulation of macOS in tests/macos."""

from __future__ import annotations

import json

import pytest
from federation.mesh import REQUEST, Mesh, wait_for
from lab_clusters import FIRST, SECOND, pod, service, web

from macos import simulation
from meshkit.probes.control.run_warnings import ACCURACY

pytestmark = pytest.mark.lab

EXPOSURE = "from-macos"


def run_meshkit(mesh: Mesh, *arguments: str, codes: tuple[int, ...] = (0,)) -> str:
    """Run meshkit and return its output. The test fails for exit codes other than ``codes``."""
    done = simulation.run_meshkit(*arguments, environment=mesh.lab.environment)
    assert done.returncode in codes, done.stdout + done.stderr
    assert "internal error" not in done.stderr
    return done.stdout


def test_federate_verifies_federation(federated):
    run_meshkit(federated, "federate", FIRST, SECOND)

    assert json.loads(run_meshkit(federated, "status", "-o", "json"))["healthy"]


def test_matrix_keeps_accuracy_of_clusters(federated):
    report = json.loads(run_meshkit(federated, "probe", "matrix", "--count", "3", "-o", "json"))

    assert [link["broken"] for link in report["links"]] == ["", ""]
    assert ACCURACY not in report["notes"]


def test_exposed_service_answers_and_can_be_traced(federated, namespace):
    calling = namespace(FIRST)
    serving = namespace(SECOND)
    federated.lab.apply(FIRST, calling, pod("client", "sleep 9999"))
    federated.lab.apply(SECOND, serving, web(), service(EXPOSURE, "ClusterIP", 80))
    source = f"{FIRST}/{calling}/client"
    destination = f"{SECOND}/{serving}/{EXPOSURE}"

    def is_path_healthy() -> bool:
        output = run_meshkit(federated, "trace", source, destination, "-o", "json", codes=(0, 1, 3))
        return json.loads(output)["verdict"] == "healthy"

    try:
        run_meshkit(federated, "expose", destination, "--to", f"{FIRST}/{calling}")
        wait_for(is_path_healthy, "a healthy trace")
        answer = federated.lab.kubectl(FIRST, "-n", calling, "exec", "client", "--", *REQUEST, f"http://{EXPOSURE}/")
    finally:
        deletion = federated.meshkit("expose", "delete", EXPOSURE, "--yes", check=False)

    assert answer == "hello\n"
    assert deletion.returncode == 0, deletion.stderr
