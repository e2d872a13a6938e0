"""Test the network test for the official chart behind the lab's firewall, with the stand-in chart."""

from __future__ import annotations

import re
import shlex
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from federation.mesh import NAMESPACE, Mesh, wait_for
from lab_clusters import CONSUL_IMAGE

from meshkit.mesh.consul.consul_names import NETWORK_TEST
from meshkit.mesh.federation.charts.official.network_test import LISTENER, WEBHOOK_KIND
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.preflight import admission_dry_runs

pytestmark = [pytest.mark.lab, pytest.mark.slow]

CHART = str(Path(__file__).parents[2] / "tests" / "standin" / "consul")


@pytest.fixture(scope="module")
def mesh(unfederated: Mesh) -> Iterator[Mesh]:
    """Return clusters behind the firewall. The primary's namespace enforces the Pod Security level restricted."""
    lab, primary = unfederated.lab, unfederated.names[0]
    with lab.switched("--firewall"):
        lab.kubectl(primary, "create", "namespace", NAMESPACE, check=False)  # destroy may have kept it
        lab.kubectl(primary, "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
        yield unfederated
    unfederated.destroy()
    for name in unfederated.names:
        lab.kubectl(name, "delete", "namespace", NAMESPACE, "--ignore-not-found")


@pytest.fixture(autouse=True)
def _skip_admission_test(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let preflight reach the network test. The stand-in's pods don't meet the level restricted."""
    monkeypatch.setenv(admission_dry_runs.SKIP, "1")


def list_leftovers(mesh: Mesh) -> list[str]:
    kinds = f"job,pod,service,configmap,{WEBHOOK_KIND}"
    found = "".join(mesh.lab.kubectl(name, "-n", NAMESPACE, "get", kinds, "-o", "name") for name in mesh.names)
    return re.findall(f".*{NETWORK_TEST}.*", found)


def write_file(mesh: Mesh, folder: Path, **settings: object) -> str:
    """Write a mesh.yaml with these settings for the secondary, and return its path."""
    primary, secondary = mesh.names
    datacenters = {name: {"context": name, "values": {"global": {"image": CONSUL_IMAGE}}} for name in mesh.names}
    datacenters[secondary] |= settings
    (folder / "mesh.yaml").write_text(yaml.safe_dump({"primary": primary, "chart": CHART, "datacenters": datacenters}))
    return str(folder / "mesh.yaml")


def test_killed_test_blocks_nothing(mesh: Mesh, tmp_path: Path) -> None:
    """The next test starts with the objects that this run leaves."""
    assert mesh.meshkit("federate", "-f", write_file(mesh, tmp_path), "--dry-run").stdout.count("not tested yet") == 3
    assert list_leftovers(mesh) == []
    secondary = mesh.names[1]
    mesh.stop_at(f"{secondary}: .*{LISTENER}", signal.SIGKILL, "federate", "-f", write_file(mesh, tmp_path))
    assert any(each.startswith(WEBHOOK_KIND.lower()) for each in list_leftovers(mesh))
    mesh.lab.kubectl(secondary, "-n", NAMESPACE, "create", "configmap", "theirs", "--dry-run=server")
    mesh.lab.kubectl(secondary, "run", "theirs", "--image", CONSUL_IMAGE, "--dry-run=server")


def test_blocked_connections_are_reported_and_hints_open_them(mesh: Mesh, tmp_path: Path) -> None:
    primary, secondary = mesh.names
    done = mesh.meshkit("federate", "-f", write_file(mesh, tmp_path), check=False)
    assert done.returncode == 1
    for name in mesh.names:
        assert f"{name}: the API server can't reach pods on TCP 8080" in done.stderr
        assert "service/" not in mesh.lab.kubectl(name, "-n", NAMESPACE, "get", "service", "-o", "name")
    assert f"{secondary}: pods in {primary} can't reach the API server" in done.stderr
    assert "set 'chart: light' in mesh.yaml" in done.stderr
    assert mesh.meshkit("federate", *mesh.names, "--chart", "light", "--dry-run").returncode == 0
    wait_for(lambda: not list_leftovers(mesh), "the deletion of the test's objects")

    commands = re.findall(r"meshkit (lab up .*)", done.stderr)
    assert len(commands) == 3
    for command in commands:
        mesh.meshkit(*shlex.split(command))

    # The primary's API server has a certificate from another CA, like a proxy.
    file = write_file(mesh, tmp_path, k8sAuthMethodHost="https://kubernetes.default.svc")
    said = mesh.meshkit("federate", "-f", file, check=False).stderr
    assert "the network test found a problem" in said
    assert "the certificate of https://kubernetes.default.svc is not from the cluster's own CA" in said
    assert "could not verify" not in said

    mesh.stop_at("could not verify|✔ trust", signal.SIGKILL, "federate", "-f", write_file(mesh, tmp_path))
    mesh.lab.kubectl(secondary, "-n", NAMESPACE, "get", "configmap", FEDERATION_CONFIGMAP)
    wait_for(lambda: not list_leftovers(mesh), "the deletion of the test's objects")
