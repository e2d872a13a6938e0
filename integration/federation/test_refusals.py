"""Test that preflight reports problems with an error and a hint before it changes anything."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
from federation import kubeconfigs
from federation.mesh import NAMESPACE, Mesh
from lab_clusters import Lab

from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Permission
from meshkit.lab import lab_processes
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.pki import certs

pytestmark = pytest.mark.lab

Broken = Callable[[Lab, str, Path], Path]
Cleanup = list[tuple[str, ...]]


@pytest.mark.parametrize(
    ("broken", "words"),
    [
        pytest.param(kubeconfigs.unreachable, "can't connect to the API server", id="nothing listens"),
        pytest.param(kubeconfigs.untrusted, "not signed by the CA in the kubeconfig", id="untrusted certificate"),
        pytest.param(kubeconfigs.expired, "the client certificate", id="expired client certificate"),
    ],
)
def test_unreachable_cluster_is_reported(federated: Mesh, tmp_path: Path, broken: Broken, words: str) -> None:
    """The error names the unreachable cluster and the reason, but not the other cluster."""
    first, second = federated.names
    elsewhere = federated.elsewhere(federated.lab.state, broken(federated.lab, second, tmp_path))

    said = get_refusal(elsewhere)

    assert f"{second}: " in said
    assert words in said
    assert f"{first}: " not in said


def test_expired_client_certificate_is_reported_with_date(federated: Mesh, tmp_path: Path) -> None:
    """The error contains the expiry date, which the API server's response does not contain."""
    path = kubeconfigs.expired(federated.lab, federated.names[0], tmp_path)
    assert "2026-01-02" in get_refusal(federated.elsewhere(federated.lab.state, path))


def test_unresponsive_api_server_is_reported_after_timeout(federated: Mesh, unresponsive: str) -> None:
    said = get_refusal(federated)
    assert f"{unresponsive}: the API server" in said
    assert "within" in said


def test_status_shows_other_cluster_if_one_is_unresponsive(federated: Mesh, unresponsive: str) -> None:
    status = federated.status()

    shown = {dc["name"]: dc for dc in status["datacenters"]}
    first = shown[federated.names[0]]
    assert not status["healthy"]
    assert unresponsive in shown[unresponsive]["error"]
    assert (first["error"], [server["healthy"] for server in first["servers"]]) == ("", [True])
    assert first["gateway"]["ready"] == 1


@pytest.mark.parametrize(
    "lacked",
    [
        pytest.param(Permission("delete", "persistentvolumeclaims", "", NAMESPACE), id="in the namespace"),
        pytest.param(Permission("list", "nodes"), id="in the whole cluster"),
    ],
)
def test_missing_permission_is_reported(federated: Mesh, tmp_path: Path, cleanup: Cleanup, lacked: Permission) -> None:
    """The error names the missing verb and resource and the cluster, and no other problem."""
    second = federated.names[1]
    for kind in ("serviceaccount", "clusterrole", "clusterrolebinding"):
        cleanup.append((second, kind, kubeconfigs.ACCOUNT))
    path = kubeconfigs.lacking(federated.lab, second, tmp_path, lacked)

    said = get_refusal(federated.elsewhere(federated.lab.state, path))

    where = f" in namespace {lacked.namespace}" if lacked.namespace else ""
    assert f"{second}: no permission to {lacked.verb} {lacked.resource}{where}\n" in said
    assert " problems" not in said, "one problem, not several"
    assert f"kubectl --context {second} auth can-i {lacked.verb} {lacked.resource}" in said


def test_other_consul_in_cluster_is_reported(federated: Mesh, cleanup: Cleanup) -> None:
    """The error names the StatefulSet of the other Consul with its namespace and cluster."""
    second = federated.names[1]
    labels = {"app": "consul", "component": "server"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "consul", "image": "consul"}]}}
    spec = {"replicas": 0, "serviceName": "other", "selector": {"matchLabels": labels}, "template": pod}
    meta = {"name": "other-server", "labels": labels}
    cleanup.append((second, "statefulset", "other-server"))
    federated.lab.apply(
        second, "default", {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": meta, "spec": spec}
    )

    assert re.search(f"{second}: .* default/other-server", get_refusal(federated))


def test_terminating_namespace_is_reported_with_other_problems(other_machine: Mesh, cleanup: Cleanup) -> None:
    """The errors name the namespace that is being deleted, and also the existing Consul in the other cluster."""
    first, second = other_machine.names
    lab = other_machine.lab
    lab.kubectl(second, "create", "namespace", "leaving")
    cleanup.append((second, "namespace", "leaving"))
    held = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "held", "finalizers": ["example.com/hold"]}}
    lab.apply(second, "leaving", held)
    lab.kubectl(second, "delete", "namespace", "leaving", "--wait=false")
    try:
        said = get_refusal(other_machine, "--consul-namespace", "leaving")
    finally:
        lab.kubectl(second, "-n", "leaving", "patch", "configmap", "held", "-p", '{"metadata":{"finalizers":null}}')
    assert re.search(f"{second}: .*namespace.* being deleted", said)
    assert re.search(f"{first}: .*Consul.* namespace consul", said)


def test_cluster_of_other_federation_is_reported(other_machine: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    # A machine with another federation of the same name can't use the clusters.
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(other_machine.lab.state))
    first, second = other_machine.names
    state = State("mesh")
    state.save_identity(Federation("mesh", (Datacenter(first, first, primary=True), Datacenter(second, second))), 1)
    state.ensure_authority(certs.load_profile("ca"), datetime.now(UTC))
    state.ensure_secrets()

    said = get_refusal(other_machine)

    for name in other_machine.names:
        assert re.search(f"{name}: .*another federation", said)


def test_old_helm_is_reported(other_machine: Mesh, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error contains the installed version, and the hint contains a command that downloads a newer one."""
    helm = tmp_path / "bin" / "helm"
    helm.parent.mkdir()
    helm.write_text("#!/bin/sh\nprintf v3.10.1\n")
    helm.chmod(0o755)
    monkeypatch.setenv("PATH", f"{helm.parent}:{os.environ['PATH']}")

    said = get_refusal(other_machine)

    assert "helm 3.10.1 is too old" in said
    assert "meshkit lab tools" in said


def test_missing_helm_is_reported(other_machine: Mesh, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Helm is neither on PATH nor in the lab's cache.
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("MESHKIT_CACHE_DIR", str(tmp_path / "cache"))

    assert "helm is not installed" in get_refusal(other_machine)


def test_unknown_context_is_reported(federated: Mesh) -> None:
    """The exit code is 2, and the hint lists the existing contexts."""
    done = federated.meshkit("federate", federated.names[0], "nowhere", check=False)
    assert done.returncode == 2
    assert "no context 'nowhere'" in done.stderr
    assert federated.names[1] in done.stderr


@pytest.fixture(scope="module", autouse=True)
def check_unchanged(federated: Mesh) -> Iterator[None]:
    """After all tests, check that another run changes nothing."""
    before = federated.identity()
    yield
    result = federated.federate()
    assert [c for s in result["steps"] for c in s["changes"] if c["action"] not in ("await", "verify")] == []
    assert federated.identity() == before


@pytest.fixture
def unresponsive(federated: Mesh) -> Iterator[str]:
    """Pause the second cluster's API server during the test, and return the cluster's name.

    The paused API server accepts connections but doesn't respond.
    """
    name = federated.names[1]
    stopped = [pid for pid in lab_processes.list_processes(name) if _program(pid) == "kube-apiserver"]
    assert stopped
    for pid in stopped:
        os.kill(pid, signal.SIGSTOP)
    yield name
    for pid in stopped:
        os.kill(pid, signal.SIGCONT)
    federated.lab.kubectl(name, "wait", "node", name, "--for=condition=Ready", "--timeout=60s")


def get_refusal(mesh: Mesh, *arguments: str) -> str:
    """Run federate, which must fail with an error, a hint and no traceback. Return its stderr."""
    done: subprocess.CompletedProcess[str] = mesh.meshkit(
        "federate", *mesh.names, "--output", "json", *arguments, check=False
    )
    assert done.returncode in (1, 2, 3), json.dumps([done.returncode, done.stderr])
    assert done.stdout == ""
    assert "meshkit: error: " in done.stderr
    assert "hint: " in done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr


def _program(pid: int) -> str:
    try:
        return Path(f"/proc/{pid}/exe").resolve().name
    except OSError:
        return ""
