"""Test upgrades of Consul in the lab.

The lab has only one version of Consul. Newer versions are the same image with other tags, so these tests don't cover
changes in Consul itself.
"""

from __future__ import annotations

import json
import re
import signal
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from federation.mesh import NAMESPACE, Mesh
from lab_clusters import CONSUL_VERSION

import meshkit
from meshkit.lab import lab_images
from meshkit.mesh.consul import versions as facts
from meshkit.mesh.consul.versions import get_series

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.usefixtures("bystander")]

OLD = CONSUL_VERSION
NEW = f"{get_series(OLD)}.98"
UNAVAILABLE = f"{get_series(OLD)}.99"
FIXED = f"{get_series(OLD)}.100"


@pytest.fixture(scope="module")
def mesh(unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Mesh:
    """Return a federation whose nodes have newer images. Only the primary's nodes have the newest image."""
    folder = tmp_path_factory.mktemp("images")
    first, second = unfederated.names
    for version, names in {NEW: (first, second), FIXED: (first, second), UNAVAILABLE: (first,)}.items():
        clusters = [argument for name in names for argument in ("--cluster", name)]
        unfederated.meshkit("lab", "load", str(_change_tag(folder, version)), *clusters)
    unfederated.federate()
    return unfederated


def test_upgrade_continues_after_interruption(mesh: Mesh) -> None:
    progress = f"^  {mesh.names[0]}: upgrading Consul from {OLD} to {NEW}"
    code, _ = mesh.stop_at(progress, signal.SIGKILL, "upgrade", "--consul-version", NEW, "--yes")
    assert code == -signal.SIGKILL
    done = mesh.meshkit("upgrade", "--consul-version", NEW, "--yes")
    assert done.stdout == f"federation mesh runs Consul {NEW}\n"
    assert versions(mesh) == dict.fromkeys(mesh.names, NEW)
    assert mesh.status()["healthy"]
    again = json.loads(mesh.meshkit("upgrade", "--consul-version", NEW, "--output", "json").stdout)
    assert [dc["up_to_date"] for dc in again["datacenters"]] == [True, True]


def test_federate_keeps_new_version(mesh: Mesh) -> None:
    planned = mesh.meshkit("federate", *mesh.names, "--dry-run").stdout
    assert planned.splitlines()[-1] == "nothing to change"


def test_command_in_hint_reverts_failed_upgrade(mesh: Mesh) -> None:
    first, second = mesh.names
    failed = mesh.meshkit("upgrade", "--consul-version", UNAVAILABLE, "--yes", check=False)
    assert failed.returncode == 1
    (error,) = re.findall("^meshkit: error: .*", failed.stderr, re.MULTILINE)
    assert [part for part in (first, f"{second}: pod consul-", f"Consul {UNAVAILABLE}") if part not in error] == []
    back = re.search(f"meshkit (upgrade --consul-version {NEW} .*--force)", failed.stderr)
    assert back, failed.stderr
    mesh.meshkit(*back[1].split(), "--yes")
    assert versions(mesh) == dict.fromkeys(mesh.names, NEW)
    assert mesh.status()["healthy"]


def test_upgrade_replaces_what_the_old_version_has_leaked(mesh: Mesh, monkeypatch: pytest.MonkeyPatch) -> None:
    """The lab's Consul has no such vulnerability, so the test gives it that of the official chart."""
    first, second = mesh.names
    monkeypatch.setattr(facts, "CONSUL_VULNERABILITIES", (replace(facts.CHART_VULNERABILITIES[0], fixed_in=FIXED),))
    federation = meshkit.Fleet(mesh.lab.kubeconfig, state_dir=mesh.lab.state).mesh()

    def run_acl(datacenter: str, *arguments: str) -> Any:
        command = ("consul", "--datacenter", datacenter, "--", "acl", "token", *arguments, "-format=json")
        return json.loads(mesh.meshkit(*command).stdout)

    created = {
        first: run_acl(first, "create", "-description=mine", "-policy-name=global-management"),
        second: run_acl(second, "create", "-description=my local one", "-service-identity=web", "-local"),
    }
    assert [each.severity for each in federation.status().problems if each.code == "consul_vulnerable"] == ["error"] * 2

    federation.upgrade(consul_version=FIXED)

    for datacenter, old in created.items():
        tokens = run_acl(datacenter, "list")
        (new,) = (each for each in tokens if each["Description"] == old["Description"])
        assert old["AccessorID"] not in [each["AccessorID"] for each in tokens]
        rights = ("Policies", "ServiceIdentities", "Local")
        assert [new.get(key) for key in rights] == [old.get(key) for key in rights]
    assert versions(mesh) == dict.fromkeys(mesh.names, FIXED)
    status = mesh.status()
    assert (status["healthy"], status["unfinished_rotations"]) == (True, [])


def versions(mesh: Mesh) -> dict[str, str]:
    """Return the image tag of each datacenter's server."""
    pods = {name: mesh.lab.get(name, "-n", NAMESPACE, "pod", "consul-server-0") for name in mesh.names}
    return {name: pod["spec"]["containers"][0]["image"].rpartition(":")[2] for name, pod in pods.items()}


def _change_tag(folder: Path, version: str) -> Path:
    """Return an archive of the lab's Consul image with another tag."""
    consul = next(image for image in lab_images.catalog() if image.name == lab_images.get_consul_image())
    path = folder / f"consul-{version}.tar"
    lab_images._write_archive(replace(consul, name=consul.name.replace(OLD, version)), path)
    return path
