"""Test a mesh.yaml with many options, such as several servers and gateways, a local chart and Helm values."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import yaml
from federation.mesh import NAMESPACE, SETTLED_S, Mesh, writes

from meshkit.deploy import helm_releases
from meshkit.lab import toolchain

pytestmark = [pytest.mark.lab, pytest.mark.slow]

LABEL = "it/described"


@pytest.fixture(scope="module")
def configured(unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Mesh:
    """Create a federation from ``mesh.yaml``."""
    unfederated.meshkit("federate", "-f", str(write(unfederated, tmp_path_factory.mktemp("described"))))
    return unfederated


def write(mesh: Mesh, folder: Path) -> Path:
    """Write a mesh.yaml that contains the relative path of a chart, and copy the chart next to it."""
    shutil.copytree(helm_releases.get_charts_directory() / "consul", folder / "chart")
    first, second = mesh.names
    values = {"server": {"annotations": f'"{LABEL}": "yes"\n'}}
    document = {
        "federation": "mesh",
        "primary": second,
        "chart": "chart",
        "datacenters": {
            first: {"context": first, "values": values},
            second: {"context": second, "servers": 3, "gateways": 2},
        },
    }
    path = folder / "mesh.yaml"
    path.write_text(yaml.safe_dump(document))
    return path


def test_numbers_of_servers_and_gateways(configured: Mesh) -> None:
    """The primary has three servers with one leader, and two gateways. The secondary has one server and one gateway."""
    configured.wait_until_healthy()
    first, second = configured.status()["datacenters"]
    if first["primary"]:
        first, second = second, first

    assert (second["primary"], second["name"]) == (True, configured.names[1])
    assert sorted(server["leader"] for server in second["servers"]) == [False, False, True]
    assert (second["gateway"]["ready"], second["gateway"]["desired"]) == (2, 2)
    assert len(first["servers"]) == first["gateway"]["ready"] == 1


def test_values_apply_to_one_datacenter(configured: Mesh) -> None:
    pods = [configured.lab.get(name, "-n", NAMESPACE, "pod", "consul-server-0") for name in configured.names]
    assert [pod["metadata"]["annotations"].get(LABEL) for pod in pods] == ["yes", None]


def test_omitted_options_stay_the_same(configured: Mesh) -> None:
    # A dry run that names only the contexts plans no changes.
    planned = configured.meshkit("federate", *configured.names, "--dry-run", "--output", "json").stdout
    assert writes(json.loads(planned)) == []


@pytest.mark.parametrize("restarted", [1, 3], ids=["one restarted", "all restarted"])
def test_expired_certificate_is_replaced_without_restarts(
    configured: Mesh, expire_certificate: Callable[[Mesh, str], None], restarted: int
) -> None:
    """Servers that were running when the certificate expired keep running."""
    primary = configured.names[1]
    expire_certificate(configured, primary)
    broken = {f"consul-server-{number}" for number in range(restarted)}
    configured.lab.delete_pods(primary, NAMESPACE, *sorted(broken))
    before = {pod: found for pod, found in list_servers(configured, primary).items() if pod not in broken}
    assert not configured.status()["healthy"]

    # Serf contacts one random failed server every 30 s, so three new addresses can take over 3 minutes.
    steps = {step["name"]: step["changes"] for step in configured.federate("--timeout", "10m")["steps"]}

    assert [(change["action"], change["datacenter"]) for change in steps["certificates"]] == [("replace", primary)]
    assert steps["datacenters"] == []
    assert list_servers(configured, primary).items() >= before.items()
    configured.wait_until_healthy()


def list_servers(mesh: Mesh, context: str) -> dict[str, tuple[str, int]]:
    """Return the UID of each server's pod and the restarts of its containers, by the pod's name."""
    found = mesh.lab.get(context, "-n", NAMESPACE, "pods", "-l", "component=server")["items"]
    return {
        pod["metadata"]["name"]: (
            pod["metadata"]["uid"],
            sum(container["restartCount"] for container in pod["status"].get("containerStatuses", ())),
        )
        for pod in found
    }


@pytest.mark.parametrize("release", ["consul", "mesh-probe"])
def test_helm_test_passes(configured: Mesh, release: str) -> None:
    """Run ``helm test`` for this release in both clusters."""
    for context in configured.names:
        command = [str(toolchain.tool("helm")), "test", release, "--kube-context", context, "-n", NAMESPACE]
        done = subprocess.run(
            [*command, "--timeout", "60s"], env=configured.lab.environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        assert done.stdout.split("Phase:")[1].split()[0] == "Succeeded"


def test_gateway_rollout_finishes(configured: Mesh) -> None:
    # The mesh probe, two old gateway pods and a new one need four xDS streams. Consul's default limit allows three.
    primary, gateways = configured.names[1], "deployment/consul-mesh-gateway"

    configured.kubectl(primary, "rollout", "restart", gateways)

    configured.kubectl(primary, "rollout", "status", gateways, f"--timeout={SETTLED_S:g}s")
    configured.wait_until_healthy()
