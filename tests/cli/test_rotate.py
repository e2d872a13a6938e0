"""Test ``meshkit rotate``."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fakes import saved_federations
from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from fakes.workloads import Rollout
from meshkit.base.errors import MeshkitError
from meshkit.mesh.federation.state_directory import State

Meshkit = Callable[..., Any]


@pytest.fixture
def mesh(world: FakeFederation) -> FakeFederation:
    """Return a healthy federation."""
    saved_federations.federate(world)
    return world


def read_gossip_key(mesh: FakeFederation) -> str:
    secrets = mesh.state.secrets()
    assert secrets
    return secrets.gossip.reveal()


def test_rotation_prints_steps(meshkit: Meshkit, mesh: FakeFederation) -> None:
    old = read_gossip_key(mesh)
    result = meshkit("rotate", "gossip-key", "-o", "json")
    found = json.loads(result.out)
    assert result.code == 0, result.err
    assert (found["rotated"], found["healthy"]) == (["gossip-key"], True)
    assert {frozenset(step) for step in found["steps"]} == {frozenset(("name", "seconds"))}
    assert read_gossip_key(mesh) != old
    assert meshkit("rotate", "gossip-key").out == "replaced gossip-key in federation mesh\n"
    assert meshkit("status").code == 0


def test_dry_run_changes_nothing(meshkit: Meshkit, mesh: FakeFederation) -> None:
    old = read_gossip_key(mesh)
    assert "+ create new gossip key" in meshkit("rotate", "gossip-key", "--dry-run").out
    planned = json.loads(meshkit("rotate", "gossip-key", "--dry-run", "-o", "json").out)
    assert planned["steps"][0]["name"] == "check"
    assert read_gossip_key(mesh) == old


def test_unreachable_datacenter_exits_with_3(meshkit: Meshkit, mesh: FakeFederation) -> None:
    old = read_gossip_key(mesh)
    mesh.clusters["eks"].faults.unreachable = True
    result = meshkit("rotate", "gossip-key")
    assert (result.code, result.out) == (3, "")
    assert "meshkit leave eks --skip-unreachable" in result.err
    assert read_gossip_key(mesh) == old


@pytest.mark.usefixtures("mesh")
def test_interrupted_rotation_warns_that_old_secrets_are_valid(meshkit: Meshkit, monkeypatch) -> None:
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(FakeConsul, "use_gossip_key", interrupt)
    result = meshkit("rotate", "gossip-key")
    assert result.code == 130
    assert "the old secrets can still be valid" in result.err
    assert "finish the rotation: meshkit rotate gossip-key" in result.err


def test_rotation_waits_for_restarting_servers(meshkit: Meshkit, mesh: FakeFederation) -> None:
    # An interrupted run can have restarted the servers a moment ago.
    cluster = mesh.clusters["aks"]
    cluster.rollouts["StatefulSet", "consul", "consul-server"] = Rollout(polls=8)
    cluster.settle("StatefulSet", "consul", "consul-server")
    assert not mesh.wan.serving("aks")
    result = meshkit("rotate", "gossip-key")
    assert result.code == 0, result.err


def test_lost_primary_must_be_recovered_first(meshkit: Meshkit, mesh: FakeFederation) -> None:
    hint = "replace the primary with meshkit promote NAME --unreachable, or recover it: meshkit recover aks --context"
    mesh.clusters["aks"].faults.unreachable = True
    result = meshkit("rotate", "gossip-key")
    assert result.code == 3
    assert f"check that the cluster still exists. If it was deleted, {hint}" in result.err


@pytest.mark.usefixtures("mesh")
def test_unknown_secret_is_refused(meshkit: Meshkit) -> None:
    result = meshkit("rotate", "password")
    assert result.code == 2
    assert "can't rotate password" in result.err
    assert "gossip-key" in result.err


@pytest.mark.parametrize("secrets", [("certificates", "ca"), ("ca", "certificates")])
def test_servers_trust_each_other_after_rotation_of_ca_and_certificates(
    meshkit: Meshkit, mesh: FakeFederation, secrets: tuple[str, ...]
) -> None:
    result = meshkit("rotate", *secrets)
    assert result.code == 0, result.err
    assert mesh.wan.reaches("aks", "eks")


def test_new_ca_key_is_encrypted_like_the_old_one(meshkit: Meshkit, mesh: FakeFederation, tmp_path: Path) -> None:
    authority = mesh.state.authority()
    assert authority
    State("mesh", b"correct horse").save_authority(authority)
    result = meshkit("rotate", "ca")
    assert (result.code, mesh.state.ca_certificate()) == (1, authority.certificate_pem)
    assert "--ca-passphrase-file" in result.err
    file = tmp_path / "passphrase"
    file.write_text("correct horse\n")
    result = meshkit("rotate", "ca", "--ca-passphrase-file", str(file))
    assert result.code == 0, result.err
    new = State("mesh", b"correct horse").authority()
    assert new
    assert new.fingerprint != authority.fingerprint
    with pytest.raises(MeshkitError, match="the CA key is encrypted"):
        mesh.state.authority()


def read_serials(meshkit: Meshkit) -> set[str]:
    """Return the serial numbers of the servers' certificates."""
    found = json.loads(meshkit("certificates", "-o", "json").out)
    return {each["serial"] for each in found if each["kind"] == "server"}


@pytest.mark.usefixtures("mesh")
def test_certificates_are_replaced_in_all_datacenters(meshkit: Meshkit) -> None:
    old = read_serials(meshkit)
    result = meshkit("rotate", "certificates")
    assert result.out == "replaced certificates in federation mesh\n", result.err
    new = read_serials(meshkit)
    assert (len(new), new & old) == (2, set())


def test_certificates_are_renewed_only_if_due(meshkit: Meshkit, mesh: FakeFederation) -> None:
    """Certificates that are due are renewed even if the primary is unreachable."""
    old = read_serials(meshkit)
    assert meshkit("rotate", "certificates", "--if-due").out == "nothing to replace\n"
    assert read_serials(meshkit) == old
    mesh.clock.advance(300 * 24 * 3600)
    mesh.clusters["aks"].faults.unreachable = True
    result = meshkit("rotate", "certificates", "--if-due", "-o", "json")
    assert (result.code, json.loads(result.out)["rotated"]) == (3, ["certificates"])
    mesh.clusters["aks"].faults.unreachable = False
    assert len(read_serials(meshkit) & old) == 1


@pytest.mark.usefixtures("mesh")
def test_if_due_is_only_for_certificates(meshkit: Meshkit) -> None:
    assert meshkit("rotate", "gossip-key", "--if-due").code == 2
