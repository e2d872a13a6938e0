"""Run commands in a new process against an API server without objects, and check which modules they load.

If a test fails, ``python -X importtime`` shows the importer. Move the value or the reading function that it needs
out of the module that installs or runs things.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml

from fakes import servers

SCRIPT = """
import sys
from meshkit.cli import app
try:
    app.main()
except SystemExit:
    import meshkit.mesh.federation.charts.light_chart  # commands load the chart when they find Consul
    print(*sys.modules)
"""
UNUSED_BY_ALL = {
    "pyhelm3",
    "rich",
    "scapy",
    "meshkit.deploy.release_run",
    "meshkit.lab",
    "meshkit.mesh.federation.charts.official.official_chart",
    "meshkit.mesh.federation.runner",
    "meshkit.provision",
    "meshkit.services.expose.pod.envoy_control",
}
PROBING = {"dns", "meshkit.probes.mechanisms", "meshkit.probes.transport"}
TRACERS = {"meshkit.diagnosis.trace.mesh", "meshkit.diagnosis.trace.plain"}
UNUSED_BY_HEALTH = {"meshkit.diagnosis.health.federation_issues", *PROBING, *TRACERS}


@pytest.fixture
def empty_clusters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Let the contexts aks and eks lead to a server that answers all requests with status 404."""
    authority = servers.CertificateFiles(tmp_path)
    path = tmp_path / "kubeconfig"
    with servers.api_server(authority.issue("server"), {}) as url:
        monkeypatch.setenv("KUBECONFIG", servers.kubeconfig(path, url, authority.certificate))
        content = yaml.safe_load(path.read_text())
        content["contexts"].append({"name": "eks", "context": {"cluster": "c"}})
        path.write_text(yaml.safe_dump(content))
        yield


@pytest.mark.usefixtures("mesh", "empty_clusters")
@pytest.mark.parametrize(
    ("command", "output", "unused"),
    [
        ("status", "DATACENTER", UNUSED_BY_HEALTH),
        ("check", "all API servers are reachable", UNUSED_BY_HEALTH),
        ("expose list", "no Service is exposed", UNUSED_BY_HEALTH),
        ("traffic", "no Service is exposed", {"meshkit.diagnosis", *PROBING}),
        ("probe run aks eks", "aks: no results", {"meshkit.diagnosis", "meshkit.probes.control.schedule_release"}),
        ("trace deploy/a svc/b --context aks", "aks: not found", {"meshkit.diagnosis.trace.mesh.collect"}),
    ],
)
def test_command_loads_only_what_it_uses(command: str, output: str, unused: set[str]) -> None:
    run = subprocess.run([sys.executable, "-c", SCRIPT, *command.split()], capture_output=True, text=True, check=True)
    loaded = set(run.stdout.splitlines()[-1].split())

    assert output in run.stdout + run.stderr
    assert "meshkit.cli.app" in loaded
    assert sorted(loaded & (UNUSED_BY_ALL | unused)) == []
    assert [name for name in UNUSED_BY_ALL | unused if not find_spec(name)] == [], "update the names of moved modules"
