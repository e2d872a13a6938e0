"""Test two operators who change the same federation, each with their own state directory."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

import pytest
from federation.mesh import NAMESPACE, Mesh, writes
from lab_clusters import Lab

from fakes import installations
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import toolchain

pytestmark = [pytest.mark.lab, pytest.mark.destroys_federation]

LEASE = Ref("Lease", "meshkit", NAMESPACE)
MICRO_TIME = "%Y-%m-%dT%H:%M:%S.%fZ"


@pytest.fixture
def second(federated: Mesh, tmp_path: Path) -> Mesh:
    """Return the federation for a second operator, who has the kubeconfig but no state directory."""
    return federated.elsewhere(tmp_path / "second")


@pytest.fixture
def outdated(federated: Mesh, tmp_path: Path) -> Iterator[Mesh]:
    """Return the federation with an outdated state directory, which contains fewer gateways than the clusters."""
    shutil.copytree(federated.lab.state, tmp_path / "yesterday")
    federated.federate("--gateways", "2")
    yield federated.elsewhere(tmp_path / "yesterday")
    federated.federate("--gateways", "1")


def hold_lease(mesh: Mesh, age: timedelta) -> None:
    """Make another machine the holder of the lease. ``age`` is the time since that machine renewed the lease."""
    kube = KubeClient(mesh.names[0], str(mesh.lab.kubeconfig))
    time = (kube.clock() - age).strftime(MICRO_TIME)
    spec = {"holderIdentity": "alice@laptop-7/1", "acquireTime": time, "renewTime": time}
    kube.patch(LEASE, {"spec": spec})


def test_outdated_state_directory_does_not_undo_changes(outdated: Mesh) -> None:
    done = outdated.meshkit("federate", *outdated.names)

    assert "using newer settings from the clusters of federation mesh:" in done.stderr
    for name in outdated.names:
        assert f"{name}: gateways: 2 instead of 1" in done.stderr
        found = outdated.lab.get(name, "-n", NAMESPACE, "deployment", "consul-mesh-gateway")
        assert found["spec"]["replicas"] == 2


def test_lost_state_directory_is_restored_from_the_clusters(federated: Mesh, second: Mesh) -> None:
    planned = second.meshkit("federate", *second.names, "--dry-run", "--output", "json")
    assert writes(json.loads(planned.stdout)) == []
    assert not second.lab.state.exists()

    assert writes(second.federate()) == []

    assert second.identity()["secrets.json"] == federated.identity()["secrets.json"]
    second.wait_until_healthy()


def test_ca_key_moves_to_another_machine(federated: Mesh, second: Mesh, tmp_path: Path) -> None:
    (tmp_path / "passphrase").write_text("correct horse")
    passphrase = ("--ca-passphrase-file", str(tmp_path / "passphrase"))
    federated.meshkit("ca", "export", str(tmp_path / "key.pem"), *passphrase)

    second.meshkit("ca", "import", str(tmp_path / "key.pem"), *passphrase)

    assert (second.folder / "authority.pem").read_bytes() == (tmp_path / "key.pem").read_bytes()


def test_lease_of_another_operator_is_respected_until_it_expires(federated: Mesh, second: Mesh) -> None:
    hold_lease(federated, timedelta(seconds=5))

    refused = second.meshkit("federate", *second.names, check=False)

    assert refused.returncode == 1
    assert "alice has been changing federation mesh on machine laptop-7 since " in refused.stderr

    hold_lease(federated, timedelta(seconds=61))
    second.federate()


def federate_at_once(*machines: Mesh) -> None:
    """Run ``meshkit federate`` on several machines at the same moment.

    At least one run must succeed. Other runs may fail with an error about the concurrent run.
    """
    command = [str(Path(sys.executable).with_name("meshkit")), "federate", *machines[0].names]
    runs = [subprocess.Popen(command, env=mesh.lab.environment, stderr=subprocess.PIPE, text=True) for mesh in machines]
    errors = [run.communicate()[1] for run in runs]
    for run, error in zip(runs, errors, strict=True):
        assert not run.returncode or re.search("has been changing federation mesh|another run changed", error), error
    assert 0 in [run.returncode for run in runs], errors


def test_one_of_two_runs_at_the_same_moment_succeeds(federated: Mesh, second: Mesh) -> None:
    # tests/mesh/federation/test_federation_lock.py makes two runs overlap, and checks that only one of them writes.
    federate_at_once(federated, second)


def test_two_first_runs_at_the_same_moment_create_one_ca(federated: Mesh, second: Mesh, tmp_path: Path) -> None:
    federated.meshkit("destroy", "--yes")
    third = federated.elsewhere(tmp_path / "third")

    federate_at_once(second, third)

    assert writes(second.federate()) == writes(third.federate()) == []
    assert second.identity()["secrets.json"] == third.identity()["secrets.json"]
    second.meshkit("destroy", "--yes")


def test_installations_of_another_operator_with_intermediate_ca_are_not_adopted(
    lab: Lab, namespace: Callable[[str], str], cleanup: list[tuple[str, ...]]
) -> None:
    """This test comes last, because it needs clusters without a federation."""
    mesh, theirs = Mesh(lab), installations.Made(installations.create_intermediate())
    mesh.destroy()
    places = {name: namespace(name) for name in lab.names}
    for name, place in places.items():
        cleanup.append((name, "-n", place, "statefulset", "consul-server"))
        cleanup.append((name, "mutatingwebhookconfiguration", "consul-connect-injector"))  # it blocks all pods
        values = installations.values(name, server={"replicas": 0})
        command = [str(toolchain.tool("helm")), "install", "consul", str(installations.CHART), "--no-hooks", "-f", "-"]
        command += ["--kube-context", name, "-n", place]
        subprocess.run(command, input=json.dumps(values), env=lab.environment, text=True, check=True)
        metadata, data = {"name": "consul-ca-cert"}, {"tls.crt": theirs.authority.certificate_pem}
        lab.apply(name, place, {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})

    refused = mesh.meshkit("federate", "--adopt", *lab.names, "--yes", check=False)

    assert "the CA is an intermediate" in refused.stderr
    assert not mesh.folder.exists()
    for name, place in places.items():
        assert "meshkit" not in lab.kubectl(name, "-n", place, "get", "configmaps,secrets,leases", "-o", "name")
