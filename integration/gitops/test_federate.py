"""Test ``meshkit federate --gitops``. The tests apply the rendered files like Argo CD."""

from __future__ import annotations

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest
from federation.mesh import NAMESPACE, Mesh

from meshkit.lab import cluster_registry, lab_network, toolchain
from provision import programs

pytestmark = [pytest.mark.lab, pytest.mark.slow]

AWAITED = "configmap/consul"


def test_federate_waits_for_gitops_and_verifies(unfederated: Mesh, tmp_path: Path) -> None:
    """A federation can be created and removed without Helm releases in the clusters."""
    mesh = unfederated
    code, _ = mesh.stop_at(AWAITED, signal.SIGKILL, "federate", "--gitops", *mesh.names)
    assert code == -signal.SIGKILL
    mesh.meshkit("render", "--output-dir", str(tmp_path / "tree"))
    sync_tree(mesh, tmp_path / "tree", "apply")
    mesh.federate()
    assert mesh.status()["healthy"]
    for name in mesh.names:
        assert releases(mesh, name) == ""
    planned = mesh.meshkit("federate", *mesh.names, "--dry-run").stdout
    assert planned.splitlines()[-1] == "nothing to change"

    first, second = mesh.names
    mesh.kubectl(second, "scale", "deployment", "consul-mesh-gateway", "--replicas=2")
    drift = mesh.meshkit("status", check=False).stdout
    assert re.search(f"{second}: .*deployment/consul-mesh-gateway.* replicas", drift)
    assert f"{first}: " not in drift
    mesh.kubectl(second, "scale", "deployment", "consul-mesh-gateway", "--replicas=1")

    sync_tree(mesh, tmp_path / "tree", "delete")
    mesh.meshkit("destroy", "--yes")
    for name in mesh.names:
        assert mesh.lab.kubectl(name, "get", "namespace", NAMESPACE, "--ignore-not-found") == ""


def test_terraform_output_installs_federation(unfederated: Mesh, tmp_path: Path) -> None:
    """The real Helm provider runs in the first node's network namespace, which has routes only to the lab."""
    mesh = unfederated
    programs.install()
    command = (*lab_network.enter(cluster_registry.find(mesh.names[0])), programs.TOFU, f"-chdir={tmp_path}/tree")
    settings = {"TF_CLI_CONFIG_FILE": programs.SETTINGS, "TF_VAR_kubeconfig": mesh.lab.kubeconfig, "HOME": tmp_path}

    def tofu(*arguments: str) -> None:
        subprocess.run([*command, *arguments], env=settings | {"PATH": os.defpath}, check=True)

    mesh.stop_at(AWAITED, signal.SIGKILL, "federate", "--gitops", *mesh.names)
    mesh.meshkit("render", "--format", "terraform", "--output-dir", str(tmp_path / "tree"))
    with mesh.lab.switched("--open-api-server"):
        tofu("init")
        try:
            tofu("apply", "-auto-approve")
            mesh.federate()
            mesh.wait_until_healthy()
            tofu("plan", "-detailed-exitcode")
        finally:
            tofu("destroy", "-auto-approve")
    assert [releases(mesh, name) for name in mesh.names] == ["", ""]
    mesh.destroy()


def sync_tree(mesh: Mesh, folder: Path, verb: str) -> None:
    """Render both charts from the files for GitOps, and apply or delete the objects like Argo CD."""
    for name in mesh.names:
        for release in ("consul", "mesh-probe"):
            chart, values = folder / "charts" / release, folder / name / f"{release}.values.yaml"
            command = [str(toolchain.tool("helm")), "template", release, str(chart), "-n", NAMESPACE]
            done = subprocess.run(
                [*command, "-f", str(values), "--skip-tests"], capture_output=True, text=True, check=True
            )
            more = (
                ("--server-side", "--field-manager=argocd-controller") if verb == "apply" else ("--ignore-not-found",)
            )
            mesh.lab.kubectl(name, "-n", NAMESPACE, verb, "-f", "-", *more, text=done.stdout)


def releases(mesh: Mesh, context: str) -> str:
    """Return the names of the Secrets in which Helm stores releases."""
    return mesh.kubectl(context, "get", "secrets", "-l", "owner=helm", "-o", "name")
