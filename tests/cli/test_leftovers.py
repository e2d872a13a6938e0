"""Test that errors say what a command left in the clusters, and that the command in the note removes it."""

from __future__ import annotations

import shlex

import pytest

from fakes.consul import FakeConsul
from fakes.installations import CHART, Made, install, values
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import PROBE
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import pod_webhook
from meshkit.mesh.federation.steps import settings_step


def get_notes(result):
    return [
        line.removeprefix("meshkit: note: ") for line in result.err.splitlines() if line.startswith("meshkit: note")
    ]


def get_command(note):
    return shlex.split(note.rpartition(": meshkit ")[2])


def fail_with(error):
    def fail(*_arguments, **_options):
        raise error

    return fail


def test_failed_first_run_lists_objects_and_destroy_removes_them(meshkit, world):
    world.wan.helms["eks"].fails_with = "denied"
    aks, eks, removal = get_notes(meshkit("federate", "aks", "eks"))
    assert aks.startswith("left in aks: Helm release consul, load balancer meshkit-mesh-gateway, ")
    assert "1 volume claim, " in aks
    assert eks.endswith(" in namespace consul")
    assert get_command(removal) == ["destroy", "--federation", "mesh"]
    assert get_notes(meshkit("federate", "aks", "eks"))[-1] == removal, "the second attempt fails too"
    assert meshkit(*get_command(removal), "--yes").code == 0
    assert not any(cluster.list("Secret", "consul") for cluster in world.clusters.values())


def test_failed_join_never_suggests_destroy(meshkit, world):
    meshkit("federate", "aks", "eks")
    world.add_cluster("gke")
    world.wan.helms["gke"].fails_with = "denied"
    left, removal = get_notes(meshkit("federate", "gke"))
    assert left.startswith("left in gke: ")
    assert get_command(removal) == ["leave", "gke", "--federation", "mesh"]
    assert meshkit(*get_command(removal), "--yes").code == 0
    assert not world.clusters["gke"].list("Secret", "consul")


def test_failed_update_suggests_no_removal(meshkit, world):
    meshkit("federate", "aks", "eks")
    world.wan.helms["eks"].fails_with = "denied"
    (note,) = get_notes(meshkit("federate", "--gateways", "2"))
    assert note.startswith("left in the clusters: the new desired state")


def test_unfinished_primary_of_working_secondary_never_suggests_destroy(meshkit, world, monkeypatch):
    meshkit("federate", "aks", "eks")
    world.clusters["aks"].delete(Ref("Deployment", PROBE, "consul"))
    monkeypatch.setattr(runner, "run_again", fail_with(MeshkitError("denied")))
    left, again = get_notes(meshkit("federate"))
    assert left.startswith("left in aks: ")
    assert again == "to continue, run the command again"


def test_failed_adoption_never_suggests_removal(meshkit, world):
    theirs = Made()
    for name in ("aks", "eks"):
        install(world.clusters[name], world.wan.helms[name], theirs, values(name), with_key=name == "aks")
        world.wan.store(name).tokens[theirs.bootstrap.reveal()] = {"AccessorID": name}
        world.wan.helms[name].repository["2.1.0"] = CHART
        world.wan.helms[name].fails_with = "denied"
    world.clock.sleep(60)
    for arguments in (("--adopt", "aks", "eks", "--yes"), ()):
        result = meshkit("federate", *arguments)
        assert "denied" in result.err
        assert "destroy" not in result.err


def test_failed_preflight_has_no_notes(meshkit, world, monkeypatch):
    monkeypatch.setattr(world.clusters["eks"], "version", lambda: "v1.20.0")
    result = meshkit("federate", "aks", "eks")
    assert (result.code, get_notes(result)) == (1, [])


@pytest.mark.usefixtures("world")
def test_unreachable_cluster_is_reported_as_unknown(meshkit, monkeypatch):
    monkeypatch.setattr(settings_step, "require_data", fail_with(UnreachableError("no route", scope="eks")))
    assert "left in eks: unknown, because meshkit can't read the cluster" in get_notes(
        meshkit("federate", "aks", "eks")
    )


def test_interrupted_first_run_names_removal(meshkit, world, monkeypatch):
    monkeypatch.setattr(world.wan.helms["eks"], "install", fail_with(KeyboardInterrupt()))
    result = meshkit("federate", "aks", "eks")
    assert result.code == 130
    assert "the new objects stay in aks, eks. To remove Consul with its data from all clusters" in result.err


@pytest.mark.parametrize("command", [("destroy",), ("leave", "eks")], ids=" ".join)
def test_failed_removal_lists_the_rest(meshkit, world, monkeypatch, command):
    meshkit("federate", "aks", "eks")
    monkeypatch.setattr(world.wan.helms["eks"], "uninstall", fail_with(MeshkitError("denied", scope="eks")))
    left, again = get_notes(meshkit(*command, "--yes"))
    assert left.startswith("left in eks: Helm release consul, Helm release mesh-probe, ")
    assert again == "to remove the rest, run the command again"


@pytest.mark.usefixtures("world")
def test_failed_rotation_says_that_old_secrets_are_valid(meshkit, monkeypatch):
    meshkit("federate", "aks", "eks")
    with monkeypatch.context() as patch:
        patch.setattr(FakeConsul, "use_gossip_key", fail_with(MeshkitError("denied")))
        left, finish = get_notes(meshkit("rotate", "gossip-key"))
    assert "old secrets can still be valid" in left
    assert meshkit(*get_command(finish)).code == 0


def test_pod_without_its_sidecar_is_reported(meshkit, world):
    for name, wish, phase in (("old", "true", "Running"), ("done", "true", "Succeeded"), ("plain", "false", "Running")):
        metadata = {"name": name, "namespace": "shop", "annotations": {pod_webhook.ANNOTATION: wish}}
        world.clusters["eks"].put({"kind": "Pod", "metadata": metadata, "status": {"phase": phase}})
    said = meshkit("federate", "aks", "eks", "--chart", "light").err
    assert "! eks: these pods ask for a sidecar, but have none: shop/old. The light chart injects no sidecars" in said
