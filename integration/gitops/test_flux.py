"""Let Flux's own controllers install, update and remove what ``meshkit render --format flux`` writes."""

from __future__ import annotations

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
from exports.teams import REDIS, get_host, install_team
from federation.mesh import NAMESPACE, Mesh, wait_for
from gitops import flux_controllers
from gitops.flux_repository import FluxRepository
from gitops.notes_app import PICTURE, Notes
from lab_clusters import Lab

from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.lab import toolchain

pytestmark = [pytest.mark.lab, pytest.mark.slow]


@pytest.fixture(scope="module")
def served(lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Run Flux in both clusters, and return the folder whose git repositories it can clone."""
    folder = tmp_path_factory.mktemp("flux")
    (folder / "git").mkdir()
    with ExitStack() as stack:
        for name in lab.names:
            stack.enter_context(flux_controllers.run(lab, name, folder / "git", folder / name))
        yield folder / "git"


@pytest.fixture
def repository(lab: Lab, served: Path, tmp_path: Path) -> Iterator[FluxRepository]:
    """Return an empty repository. Afterwards, let Flux uninstall all releases."""
    made = FluxRepository(lab, served / tmp_path.name)
    made.create()
    yield made
    for name in lab.names:
        flux_controllers.delete_objects(lab, name)


@pytest.fixture
def notes(repository: FluxRepository, tmp_path: Path) -> Iterator[Notes]:
    """Return an application for the first cluster, whose namespace Flux creates."""
    lab = replace(repository.lab, names=repository.lab.names[:1])
    made = Notes(replace(repository, lab=lab), tmp_path)
    made.create_chart()
    yield made
    flux_controllers.delete_objects(lab, lab.names[0])
    made.kubectl("delete", "namespace", made.namespace, "--ignore-not-found", "--wait=false")


def test_flux_installs_updates_and_removes_federation(unfederated: Mesh, repository: FluxRepository) -> None:
    mesh = unfederated
    mesh.stop_at("configmap/consul", signal.SIGKILL, "federate", "--gitops", *mesh.names)
    repository.render()
    repository.publish()
    assert repository.read_failures() == {}
    mesh.federate()
    mesh.wait_until_healthy()
    claims = read_uids(mesh, "persistentvolumeclaims")
    pods = read_uids(mesh, "pods")
    assert all(claims)

    # Each commit upgrades the releases, also if it changes none of their files.
    repository.publish()
    assert repository.read_failures() == {}
    assert read_generations(mesh) == {"1"}
    assert read_uids(mesh, "pods") == pods

    # The alerts name this repair for deleted objects.
    secondary = mesh.names[1]
    for release, deleted in {"consul": "service/consul-mesh-gateway", "mesh-probe": "deployment/mesh-keeper"}.items():
        mesh.kubectl(secondary, "delete", deleted)
        repository.force(secondary, release)
        wait_for(partial(mesh.kubectl, secondary, "get", deleted, "--ignore-not-found"), f"a new {deleted}")
    mesh.wait_until_healthy()

    repository.render("--gateways=2")
    repository.publish()
    mesh.federate("--gateways=2")
    mesh.wait_until_healthy()
    for name in mesh.names:
        assert mesh.kubectl(name, "get", "deployment/consul-mesh-gateway", "-ojsonpath={.spec.replicas}") == "2"
    assert mesh.meshkit("federate", *mesh.names, "--dry-run").stdout.splitlines()[-1] == "nothing to change"

    # Kubernetes refuses to change the claim templates of a StatefulSet.
    servers = read_uids(mesh, "statefulsets")
    for file in repository.path.rglob("server-statefulset.yaml"):
        file.write_text(file.read_text().replace("ReadWriteOnce", "ReadWriteMany"))
    repository.publish()
    assert sorted(repository.read_failures()) == sorted(f"{name}/consul" for name in mesh.names)
    assert read_uids(mesh, "statefulsets") == servers
    assert read_last_status(mesh) == "failed"

    refused = mesh.meshkit("destroy", "--yes", "--timeout=10s", check=False)
    assert refused.returncode == 1
    assert "from Git" in refused.stderr
    assert read_uids(mesh, "statefulsets") == servers
    assert read_uids(mesh, "persistentvolumeclaims") == claims

    repository.prune()
    mesh.destroy()
    for name in mesh.names:
        assert mesh.lab.kubectl(name, "get", "namespace", NAMESPACE, "--ignore-not-found") == ""


def test_service_exports_work_in_federation_of_flux(unfederated: Mesh, repository: FluxRepository) -> None:
    mesh = unfederated
    mesh.stop_at("configmap/consul", signal.SIGKILL, "federate", "--gitops", "--service-exports", *mesh.names)
    repository.render()
    repository.publish()
    mesh.federate()

    with install_team(mesh.lab) as team:
        team.export(team.far, "queue", REDIS)
        team.export(team.far, "backend")
        team.wait_for_answer(get_host("backend"), team.far)
        with team.open_connection(get_host("queue")):
            repository.render()
            repository.publish()
        assert repository.read_failures() == {}
        mesh.wait_until_healthy()
        assert mesh.meshkit("federate", *mesh.names, "--dry-run").stdout.splitlines()[-1] == "nothing to change"

        repository.prune()
        mesh.destroy()
        assert len(team.kubectl(team.far, "get", "serviceexports", "-oname").split()) == 2
        for name in mesh.names:
            assert mesh.lab.kubectl(name, "get", "namespace", SHARED_NAMESPACE, "--ignore-not-found") == ""


def test_flux_updates_application_and_rolls_back_failed_update(notes: Notes) -> None:
    assert notes.publish("1") == {}
    assert notes.execute("cat", "/chart/logo.png") == PICTURE
    notes.execute("touch", "/data/note")

    assert notes.publish("2") == {}
    assert notes.read_version() == "2"

    assert notes.publish("3", fails=True) != {}
    assert notes.read_version() == "2"
    assert notes.execute("ls", "/data") == "note\n"


def test_flux_keeps_failed_first_install_after_failed_update(notes: Notes) -> None:
    """The pod of a failed first install can work and store data. No revision exists to which Flux could roll back."""
    assert notes.publish("1", fails=True) != {}
    notes.execute("touch", "/data/note")
    objects = notes.read_uids("deployment/notes", "pvc/notes")

    assert notes.publish("2", fails=True) != {}
    assert notes.read_uids("deployment/notes", "pvc/notes") == objects

    assert notes.publish("3") == {}
    assert notes.read_version() == "3"
    assert notes.execute("ls", "/data") == "note\n"


def test_flux_never_deletes_claim_of_application(notes: Notes) -> None:
    assert notes.publish("1") == {}
    notes.execute("touch", "/data/note")
    claim = notes.read_uids("pvc/notes")

    assert notes.publish("2", claim="other") == {}
    assert notes.read_uids("pvc/notes") == claim

    notes.name_chart("renamed")  # Flux then uninstalls the release, and installs it again
    assert notes.publish("3") == {}
    assert notes.execute("ls", "/data") == "note\n"

    notes.repository.prune()
    wait_for(lambda: notes.kubectl("get", "deployments,pods,secrets", "-oname") == "", "the release's removal")
    assert notes.read_uids("pvc/notes") == claim


def read_uids(mesh: Mesh, kind: str) -> list[str]:
    """Return the UIDs of a kind's objects in each cluster."""
    return [mesh.kubectl(name, "get", kind, "-ojsonpath={.items[*].metadata.uid}") for name in mesh.names]


def read_generations(mesh: Mesh) -> set[str]:
    """Return the generations of all workloads. Each change of a pod template starts a new one."""
    get = ("get", "deployments,statefulsets", "-ojsonpath={.items[*].metadata.generation}")
    return {each for name in mesh.names for each in mesh.kubectl(name, *get).split()}


def read_last_status(mesh: Mesh) -> str:
    """Return the status of Consul's newest revision in the primary. A rollback would have added a deployed one."""
    command = [str(toolchain.tool("helm")), "status", "consul", "-n", NAMESPACE, f"--kube-context={mesh.names[0]}"]
    found = subprocess.check_output([*command, "--output=json"], env=mesh.lab.environment)
    return str(json.loads(found)["info"]["status"])
