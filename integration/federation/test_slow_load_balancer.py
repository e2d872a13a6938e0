"""Test that no request fails while meshkit replaces mesh gateways behind a load balancer that uses new pods late."""

from __future__ import annotations

import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml
from federation.mesh import NAME, NAMESPACE, PROBE, SETTLED_S, Mesh, wait_for

from meshkit.base.events import Event, Note
from meshkit.lab import toolchain
from meshkit.mesh.consul.consul_names import GATEWAY, probe_service
from meshkit.mesh.federation import consul_connections, mesh_components
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.state_directory import State

pytestmark = pytest.mark.lab

DELAY = "10s"
REQUESTS = """
while :; do busybox wget -qO /dev/null "$0" 2>&1 && echo passed; sleep 0.2; done &
read -r _
kill $!
"""
"""Sends requests until stdin is closed, and prints a line for each."""


@pytest.fixture
def slow(without_intentions: Mesh) -> Iterator[Mesh]:
    """Return the federation with a slow load balancer in the secondary. The probes may call each other."""
    mesh = without_intentions
    for source, target in (mesh.names, mesh.names[::-1]):
        mesh.meshkit("allow", probe_service(source), probe_service(target))
    with mesh.lab.switched("--load-balancer-delay", DELAY, names=[mesh.names[1]]):
        yield mesh


@contextmanager
def require_requests_to_pass(mesh: Mesh, source: str, target: str) -> Iterator[None]:
    """Send requests between two probes during the block, and assert that none fails."""
    wait_for(lambda: mesh.request(source, target) == target, f"a request from {source} to {target}")
    command = [str(toolchain.tool("kubectl")), "--context", source, "-n", NAMESPACE, "exec", "-i", PROBE[0]]
    command += ["-c", PROBE[1], "--", "sh", "-c", REQUESTS, f"http://127.0.0.1:{mesh.upstream(source, target)}/"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=mesh.lab.environment, text=True, **pipes) as run:
        assert run.stdout.readline() == "passed\n"
        yield
        assert run.poll() is None
        assert set(run.communicate()[0].splitlines()) == {"passed"}, f"from {source} to {target}"


@contextmanager
def require_replacement(mesh: Mesh, count: int) -> Iterator[None]:
    """Assert that the block replaces the secondary's gateways with ``count`` others, and that no request fails."""
    first, second = mesh.names
    before = list_gateways(mesh)
    with require_requests_to_pass(mesh, first, second), require_requests_to_pass(mesh, second, first):
        yield
        assert mesh.request(first, second) == second
    after = list_gateways(mesh)
    assert (len(after), after & before) == (count, set())


def list_gateways(mesh: Mesh) -> set[str]:
    pods = (pod["metadata"] for pod in mesh.lab.get(mesh.names[1], "-n", NAMESPACE, "pods")["items"])
    return {pod["name"] for pod in pods if pod["name"].startswith(GATEWAY) and "deletionTimestamp" not in pod}


def write_file(mesh: Mesh, folder: Path, **settings: object) -> str:
    """Write a mesh.yaml with these settings for the secondary, and return its path."""
    first, second = mesh.names
    datacenters = {first: {"context": first}, second: {"context": second, **settings}}
    path = folder / "mesh.yaml"
    path.write_text(yaml.safe_dump({"federation": NAME, "primary": first, "datacenters": datacenters}))
    return str(path)


def test_restart_for_rotation_fails_no_request(slow: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    """``meshkit rotate`` would also restart the probes, which send and answer the requests."""
    monkeypatch.setenv("KUBECONFIG", str(slow.lab.kubeconfig))
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(slow.lab.state))
    state = State(NAME)
    identity = state.identity()
    assert identity
    federation, events = identity.federation, list[Event]()
    with (
        require_replacement(slow, 1),
        consul_connections.connect(federation, state, events.append, SETTLED_S) as context,
    ):
        mesh_workloads.restart(context, "test", federation.secondaries[0], mesh_components.GATEWAYS, str(uuid.uuid4()))
    assert [event.text for event in events if isinstance(event, Note) and "load balancer" in event.text] == []


def test_changed_values_fail_no_request(slow: Mesh, tmp_path: Path) -> None:
    """The first run replaces one gateway with two although it is killed. The second run replaces both."""
    values = {"meshGateway": {"annotations": "changed: 'yes'"}}
    try:
        with require_replacement(slow, 2):
            command = ("federate", "-f", write_file(slow, tmp_path, gateways=2, values=values))
            code, _ = slow.stop_at("load balancer doesn't use the new", signal.SIGKILL, *command)
            assert code == -signal.SIGKILL
            slow.meshkit(*command)
        with require_replacement(slow, 2):
            slow.meshkit("federate", "-f", write_file(slow, tmp_path, gateways=2, values={}))
    finally:
        slow.meshkit("federate", "-f", write_file(slow, tmp_path, gateways=1, values={}))
    spec = slow.lab.get(slow.names[1], "-n", NAMESPACE, "deployment", GATEWAY)["spec"]
    assert (spec.get("paused"), spec["strategy"]["rollingUpdate"]) == (None, {"maxSurge": 1, "maxUnavailable": 0})
