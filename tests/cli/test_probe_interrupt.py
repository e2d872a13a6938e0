"""Test that Ctrl-C in ``meshkit probe run`` prints the results so far."""

import json
import os
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager

import pytest

from fakes import saved_federations
from meshkit.api import plain_probes, probe_runs
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.probes.control import agent_runs
from probes import responders
from probes.control.test_agent_runs import plan

ENDLESS = ("--for", "10m", "--interval", "50ms", "--output", "json")


@pytest.fixture
def port():
    with responders.tcp(lambda connection: connection.recv(1)) as number:
        yield number


@pytest.fixture
def ctrl_c(monkeypatch):
    """Send SIGINT to this process when the first results arrive."""
    count = probe_runs.ProgressCounter.__call__
    first = threading.Lock()

    def count_and_interrupt(self, windows):
        count(self, windows)
        if first.acquire(blocking=False):
            os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(probe_runs.ProgressCounter, "__call__", count_and_interrupt)
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # background processes ignore it
    yield
    signal.signal(signal.SIGINT, before)


def check_report(code, out, err):
    assert code == 130, err
    assert "KeyboardInterrupt" not in err
    report = json.loads(out)
    assert agent_runs.INTERRUPTED in report["notes"]
    assert [each["sent"] > 0 for each in report["series"]] == [True]
    assert not report["missing"]


@pytest.mark.usefixtures("ctrl_c")
def test_run_in_federation_prints_results(meshkit, world, monkeypatch, port):
    saved_federations.federate(world)
    monkeypatch.setattr(mesh_runs, "resolve_probes", lambda *_: plan(port, "aks"))
    result = meshkit("probe", "run", *ENDLESS)
    check_report(result.code, result.out, result.err)


@pytest.mark.usefixtures("ctrl_c")
def test_run_without_mesh_prints_results_after_cleanup(meshkit, mesh, monkeypatch, port):
    steps = []

    @contextmanager
    def start_agents(*_):
        try:
            yield agent_runs.PreparedRun(mesh.context(), plan(port, "aks"))
        finally:
            steps.append("cleanup")

    monkeypatch.setattr(plain_probes, "start_agents", start_agents)
    result = meshkit("probe", "run", "--no-mesh", "--context", "aks", *ENDLESS)
    check_report(result.code, result.out, result.err)
    assert steps == ["cleanup"]


def test_terminal_interrupts_whole_process_group(port, tmp_path):
    """A terminal sends SIGINT to all processes of the command."""
    program = (
        "import signal; signal.signal(signal.SIGINT, signal.default_int_handler); "
        "from meshkit.cli.app import main; main()"
    )
    argv = [sys.executable, "-c", program, "--verbose", "probe", "run", "local", f"127.0.0.1:{port}", *ENDLESS]
    environment = os.environ | {"KUBECONFIG": str(tmp_path / "none")}
    pipe = subprocess.PIPE
    with subprocess.Popen(argv, stdout=pipe, stderr=pipe, env=environment, text=True, start_new_session=True) as child:
        try:
            assert any("probes finished" in line for line in child.stderr)
            os.killpg(child.pid, signal.SIGINT)
            out, err = child.communicate()
        finally:
            child.kill()
    check_report(child.returncode, out, err)
