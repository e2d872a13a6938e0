"""Test that a federation can be destroyed and created again, even if runs are killed at each step.

The ``story`` fixture runs the whole scenario once and records the results, which the tests check.
"""

from __future__ import annotations

import signal
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from federation.mesh import INTERRUPTED, NAMESPACE, VERIFYING, Mesh
from lab_clusters import Lab, service

from meshkit.lab import cluster_registry

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.usefixtures("bystander")]

KILLS = (
    "[✔=] gateways",
    "installing Helm release consul",
    "[✔=] datacenters",
    "servers? (is )?ready|leader yet|no Consul server|✔ settings",
    "[✔=] settings",
    "installing Helm release mesh-probe",
    "mesh (gateways|probes) ready",
    "[✔=] proxies",
    VERIFYING,
)
"""Patterns in meshkit's output at which the scenario kills a run.

A pattern matches the start of a step or a moment within a step.
"""


@dataclass
class Story:
    """Results of the scenario.

    ``old`` and ``identities`` contain digests of the secrets (see ``Mesh.identity``), before ``destroy`` and after each
    new run. ``left`` and ``state_left`` show what ``destroy`` left behind. ``no_address`` and ``interrupted`` are exit
    codes and output of failed runs.
    """

    old: dict[str, str] = field(default_factory=dict)
    left: list[str] = field(default_factory=list)
    state_left: bool = True
    no_address: tuple[int, str] = (0, "")
    interrupted: tuple[int, str] = (0, "")
    identities: list[dict[str, str]] = field(default_factory=list)


@pytest.fixture(scope="module")
def story(federated: Mesh) -> Story:
    """Run the whole scenario, which ends with a healthy federation."""
    mesh, told = federated, Story(old=federated.identity())
    mesh.stop_at("uninstalling Helm release consul", signal.SIGKILL, "destroy", "--yes")
    mesh.meshkit("destroy", "--yes")
    told.left = [thing for context in mesh.names for thing in list_remains(mesh.lab, context)]
    told.state_left = mesh.folder.exists()
    mesh.kill_at("✔ trust")
    told.no_address = _without_address(mesh)
    for pattern in KILLS:
        mesh.kill_at(pattern)
        told.identities.append(mesh.identity())
    told.interrupted = mesh.stop_at(VERIFYING, signal.SIGINT, "federate", *mesh.names)
    mesh.federate()
    told.identities.append(mesh.identity())
    return told


def test_destroy_removes_everything(story: Story) -> None:
    """No namespace, volume, state directory or object with meshkit's label is left."""
    assert story.left == []
    assert not story.state_left


def test_new_federation_has_new_ca_and_secrets(story: Story) -> None:
    assert set(story.old) == set(story.identities[-1])
    assert all(story.old[name] != story.identities[-1][name] for name in story.old)


def test_gateway_without_address_is_reported_after_timeout(story: Story) -> None:
    """The error names the cluster and what is missing, and the hint shows the reason."""
    code, said = story.no_address
    assert code == 1
    assert "load balancer has no" in said
    assert "describe service meshkit-mesh-gateway" in said


def test_killed_runs_keep_ca_and_keys(story: Story) -> None:
    assert len(story.identities) == len(KILLS) + 1
    assert all(identity == story.identities[0] for identity in story.identities)


def test_ctrl_c_explains_how_to_continue(story: Story) -> None:
    """The exit code is 130, and a hint tells the user to run the command again."""
    code, said = story.interrupted
    assert code == INTERRUPTED
    assert "meshkit: error: interrupted" in said
    assert "meshkit: hint: run the command again" in said


def test_temporary_intentions_are_removed(story: Story, federated: Mesh) -> None:
    """The last run removes the intentions that killed runs left behind."""
    assert len(story.identities) == len(KILLS) + 1
    assert federated.intentions() == [("*", "*", "deny")]


def test_one_release_of_each_chart_is_deployed(story: Story, federated: Mesh) -> None:
    del story
    for context in federated.names:
        listed = federated.lab.get(context, "-n", NAMESPACE, "secrets", "-l", "owner=helm")["items"]
        newest = {s["metadata"]["labels"]["name"]: s["metadata"]["labels"]["status"] for s in listed}
        assert newest == {"consul": "deployed", "mesh-probe": "deployed"}
        assert not [s for s in listed if s["metadata"]["labels"]["status"].startswith("pending")]


def list_remains(lab: Lab, context: str) -> list[str]:
    """Return everything that a federation left in a cluster, including the folders of its volumes."""
    labelled = "secrets,configmaps,services,persistentvolumeclaims,pods"
    found = lab.kubectl(context, "get", labelled, "-A", "-l", "app.kubernetes.io/managed-by=meshkit", "-o", "name")
    names = lab.kubectl(context, "get", "namespaces", "-o", "name").split()
    volumes = lab.kubectl(context, "get", "persistentvolumes", "-o", "name").split()
    folder = cluster_registry.find(context).folder / "volumes"
    folders = [str(path) for path in folder.iterdir()] if folder.exists() else []
    return found.split() + [n for n in names if n == f"namespace/{NAMESPACE}"] + volumes + _real(folders)


def _real(folders: list[str]) -> list[str]:
    return [folder for folder in folders if any(Path(folder).iterdir())]


def _without_address(mesh: Mesh) -> tuple[int, str]:
    """Federate while another Service uses the gateway's port in one cluster. Return the exit code and stderr."""
    second = mesh.names[1]
    mesh.lab.apply(second, "default", service("greedy", "LoadBalancer", 443))
    address = "jsonpath={.status.loadBalancer.ingress[0].ip}"
    mesh.lab.kubectl(second, "wait", "service/greedy", f"--for={address}", "--timeout=30s")
    try:
        done = mesh.meshkit("federate", *mesh.names, "--timeout", "3s", check=False)
    finally:
        mesh.lab.kubectl(second, "delete", "service", "greedy")
    return done.returncode, done.stderr
