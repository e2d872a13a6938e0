"""Test that a failed run reports the cause and loses nothing, and that the next run succeeds."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest
import yaml
from federation.mesh import INTERRUPTED, VERIFYING, Mesh

pytestmark = [pytest.mark.lab, pytest.mark.usefixtures("bystander")]


def write_file(mesh: Mesh, place: Path, image: str) -> str:
    """Write a mesh.yaml with this Envoy image for the second datacenter, and return its path."""
    first, second = mesh.names
    path = place / "mesh.yaml"
    values = {"global": {"imageEnvoy": image}}
    datacenters = {first: {"context": first}, second: {"context": second, "values": values}}
    path.write_text(yaml.safe_dump({"federation": "mesh", "primary": first, "datacenters": datacenters}))
    return str(path)


def test_missing_image_is_reported_soon(restored: Mesh, tmp_path: Path) -> None:
    """The error contains the pod, the image and the registry's response, not the timeout. The mesh keeps working."""
    second = restored.names[1]
    broken = write_file(restored, tmp_path, "registry.invalid/envoy:missing")

    done = restored.meshkit("federate", "-f", broken, "--timeout", "10m", check=False)
    still_works = restored.status()["links"][0]["healthy"]
    restored.meshkit("federate", "-f", write_file(restored, tmp_path, "docker.io/envoyproxy/envoy:v1.36.13"))

    assert done.returncode == 1
    error = next(line for line in done.stderr.splitlines() if line.startswith("meshkit: error: "))
    assert error.startswith(f"meshkit: error: {second}: pod consul-mesh-gateway-")
    assert "can't pull image registry.invalid/envoy:missing: " in error
    assert "lookup registry.invalid" in error
    assert "container mesh-gateway: " in done.stderr
    assert still_works, "the old gateway still runs"
    restored.wait_until_healthy()


def test_ctrl_c_during_verification_removes_intentions(restored: Mesh) -> None:
    """The exit code is 130, and temporary intentions are removed."""
    code, said = restored.stop_at(VERIFYING, signal.SIGINT, "federate", *restored.names)

    assert code == INTERRUPTED
    assert "meshkit: error: interrupted" in said
    assert "meshkit: hint: run the command again" in said
    assert ("*", "*", "deny") in restored.intentions()
    assert [i for i in restored.intentions() if i[2] == "allow"] == []


@pytest.mark.parametrize(
    ("thing", "planned"),
    [
        pytest.param("secret/meshkit-gossip", "create Secret meshkit-gossip", id="a secret"),
        pytest.param("service/meshkit-mesh-gateway", "create Service meshkit-mesh-gateway", id="the gateway's address"),
    ],
)
def test_deleted_object_is_restored(restored: Mesh, thing: str, planned: str) -> None:
    """``meshkit status`` and a dry run report the missing object, and the next run re-creates it."""
    second = restored.names[1]
    restored.kubectl(second, "delete", thing)

    assert f"{second}: {planned}" in restored.meshkit("federate", *restored.names, "--dry-run").stdout
    assert [dc["name"] for dc in restored.status()["datacenters"] if dc["drift"]] == [second]
    restored.federate()

    assert restored.kubectl(second, "get", thing, "-o", "name")
    restored.wait_until_healthy()
