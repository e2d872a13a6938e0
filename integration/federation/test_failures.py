"""Test that a failed run reports the cause and loses nothing, and that the next run succeeds."""

from __future__ import annotations

import json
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


EDITS = {
    "Service consul-dns": {"spec": {"selector": {"app": "other"}}},
    "Service mesh-probe": {"spec": {"selector": {"added": "label"}}},
    "NetworkPolicy consul-server": {"spec": {"ingress": [{}]}},
    "NetworkPolicy mesh-probe": {"spec": {"podSelector": {"matchLabels": {"added": "label"}}}},
    "Role mesh-keeper": {"rules": []},
}


def test_edited_objects_are_restored(restored: Mesh) -> None:
    """``meshkit status`` reports each edit, and the next run undoes it. An added annotation stays."""
    second = restored.names[1]

    def read():
        found = (json.loads(restored.kubectl(second, "get", *name.split(), "-o", "json")) for name in EDITS)
        return [(each.get("spec"), each.get("rules"), each["metadata"]["annotations"]) for each in found]

    def list_drift():
        return {line.partition(":")[0] for dc in restored.status()["datacenters"] for line in dc["drift"]}

    restored.kubectl(second, "annotate", "service", "consul-dns", "example.com/owner=platform")
    before = read()
    assert not list_drift()

    for name, patch in EDITS.items():
        restored.kubectl(second, "patch", *name.split(), "--type", "merge", "-p", json.dumps(patch))
    assert list_drift() == EDITS.keys()
    restored.federate()

    assert read() == before
    assert not list_drift()
    restored.wait_until_healthy()
