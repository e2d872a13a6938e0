"""Test that ``meshkit leave`` revokes the secrets of the removed cluster, or reports those that stay valid."""

import json
import subprocess

import pytest

from fakes.consul import FakeConsul
from fakes.faults import Killer
from fakes.federation import officially
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner, server_certificates
from meshkit.mesh.federation.charts.official import application_pods
from meshkit.mesh.federation.install import gateway_replacement
from meshkit.mesh.federation.rotation import mesh_ca
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import certificate_step

ALL = ["ca", "gossip-key", "tokens", "mesh-ca"]


@pytest.fixture
def exposed(team):
    team.run("expose eks/shop/backend --to aks/web")
    return team


def list_due(team):
    return json.loads(team.meshkit("status", "-o", "json").out)["unfinished_rotations"]


def read_revoked_roots(team):
    secret = team.world.clusters["eks"].get(Ref("Secret", "meshkit-proxy", "shop"))
    return secret_text(secret, "revoked-roots").split()


def copy_certificates(team):
    """Return the current, the next and the last server certificate of gke."""
    cluster = team.world.clusters["gke"]
    series = server_certificates.read_future(cluster, team.world.federation.datacenters[2])
    current = secret_text(cluster.get(Ref("Secret", "meshkit-server-cert", "consul")), "tls.crt")
    return [current, series.pairs[1][0], series.pairs[-1][0]]


def count_trusted(team, certificates):
    """Return how many of the certificates openssl accepts with the CAs of eks."""
    trusted = team.folder / "trusted.pem"
    trusted.write_text(secret_text(team.world.clusters["eks"].get(Ref("Secret", "meshkit-ca", "consul")), "tls.crt"))
    command = ["openssl", "verify", "-no_check_time", "-CAfile", str(trusted)]
    runs = [subprocess.run(command, input=each.encode(), capture_output=True, check=False) for each in certificates]
    return sum(each.returncode == 0 for each in runs)


@pytest.mark.parametrize("keeps", [False, True])
def test_leave_revokes_certificates_unless_secrets_are_kept(exposed, keeps):
    certificates = copy_certificates(exposed)
    result = exposed.run(f"leave gke --yes {'--keep-secrets' if keeps else ''}")
    assert count_trusted(exposed, certificates) == (3 if keeps else 0)
    assert read_revoked_roots(exposed) == ([] if keeps else ["0"])
    assert ("meshkit rotate ca gossip-key tokens mesh-ca" in result.err) == keeps
    assert list_due(exposed) == []


def test_question_follows_the_plan_for_secrets(team):
    assert "only this machine gets the new CA key" in team.fail("leave gke")


def test_shared_ca_key_survives_leave_on_a_short_lived_machine(team):
    team.run("federate --share-ca-key")
    certificates = copy_certificates(team)
    team.use("second")
    assert "the new CA key replaces the shared one" in team.run("leave gke --yes").err
    assert count_trusted(team, certificates) == 0

    team.use("third")
    team.run("rotate certificates")


def test_gitops_does_not_prevent_the_rotations(team):
    team.run("federate --gitops --yes")
    certificates = copy_certificates(team)
    team.run("rotate ca mesh-ca")
    assert count_trusted(team, certificates) == 0


def test_open_connections_end_before_new_secrets_exist(team, monkeypatch):
    """An open connection of the former member's servers could replicate the new tokens."""
    old = State("mesh").secrets()
    seen = []
    monkeypatch.setattr(
        gateway_replacement, "replace_pods", lambda context, *_: seen.append(context.state.secrets().all_tokens)
    )
    team.run("leave gke --yes")
    assert seen[:2] == [old.all_tokens] * 2


def test_ca_of_unfinished_rotation_is_replaced_too(team):
    team.stop_before("rotate ca", certificate_step, "replace_certificate")
    team.run("rotate certificates")
    certificates = copy_certificates(team)
    team.run("leave gke --yes")
    assert (count_trusted(team, certificates), list_due(team)) == (0, [])


@pytest.mark.parametrize("share", [0.4, 0.8])
def test_interrupted_leave_continues(create_team, share):
    team = create_team()
    counter = Killer(0)
    with team.watching(counter):
        team.run("leave gke --yes")
    team = create_team()
    certificates = copy_certificates(team)
    team.kill("leave gke --yes", Killer(int(share * counter.writes)))
    team.run("leave gke --yes")
    assert (count_trusted(team, certificates), list_due(team)) == (0, [])
    assert "0" in State("mesh").secrets().revoked_roots


def test_old_root_is_trusted_until_all_proxies_have_new_certificates(exposed, monkeypatch):
    with monkeypatch.context() as patched:
        patched.setattr("fakes.proxies.FakeProxies._describe_trust", lambda *_: {"roots": ["0", "1"], "issuer": ""})
        assert "has no new certificate yet" in exposed.fail("leave gke --yes --timeout 30s")
    assert (read_revoked_roots(exposed), list_due(exposed)) == ([], ["mesh-ca"])
    exposed.run("leave gke --yes")
    assert (read_revoked_roots(exposed), list_due(exposed)) == (["0"], [])


def use_machine_without_key(team, _):
    team.use("second")


def lock_key(_, monkeypatch):
    monkeypatch.delenv("MESHKIT_CA_PASSPHRASE")


def add_sidecar(_, monkeypatch):
    read = FakeConsul.services
    monkeypatch.setattr(FakeConsul, "services", lambda *given: {**read(*given), "cart-sidecar-proxy": []})


@pytest.mark.parametrize(
    ("prepare", "reason"),
    [
        (use_machine_without_key, "this machine lacks the CA key"),
        (lock_key, "the CA key is locked"),
        (add_sidecar, "restart the sidecars of cart"),
    ],
)
def test_ca_that_needs_the_user_is_in_plan_and_status(team, monkeypatch, prepare, reason):
    certificates = copy_certificates(team)
    prepare(team, monkeypatch)
    assert reason in team.run("leave gke --dry-run").out
    assert reason in team.fail("leave gke")  # before the question
    command = "rotate ca gossip-key tokens mesh-ca --federation mesh"
    assert f"finish the removal: meshkit {command}" in team.fail("leave gke --yes")
    assert list(team.world.state.identity().federation.contexts) == ["aks", "eks"]
    team.use("first")
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse battery")
    status = team.meshkit("status")
    assert (status.code, f"run: meshkit {command}" in status.out) == (1, True)
    team.run(command)
    assert (count_trusted(team, certificates), list_due(team)) == (0, [])


def test_status_names_the_day_until_which_sidecars_accept_the_old_root(team, monkeypatch):
    add_sidecar(team, monkeypatch)
    team.run("rotate mesh-ca")
    team.world.clock.advance(144.5 * 3600)
    assert "sidecars accept a revoked root CA until" in team.meshkit("status").out
    team.world.clock.advance(3600)
    assert "revoked root" not in team.meshkit("status").out


def test_own_mesh_ca_stays_due_until_the_user_has_replaced_its_root(exposed):
    def set_key(bits):
        consul = exposed.world.context(state=State("mesh")).consul("aks")
        mesh_ca.change_settings(consul, {"PrivateKeyBits": bits})
        consul.write_mesh_ca_settings(consul.mesh_ca_settings() | {"Provider": "vault"})

    set_key(384)
    assert "the mesh has your own CA" in exposed.fail("leave gke --yes")
    assert "Consul does not manage it" in exposed.fail("rotate mesh-ca")
    assert list_due(exposed) == ["mesh-ca"]
    set_key(256)
    exposed.run("rotate mesh-ca")
    assert (read_revoked_roots(exposed), list_due(exposed)) == (["0", "1"], [])


@pytest.mark.parametrize("has_pod", [False, True])
def test_official_chart_replaces_ca_unless_applications_must_restart(meshkit, world, has_pod):
    world.federation = officially(world.federation)
    runner.run(world.context())
    if has_pod:
        metadata = {"name": "cart", "namespace": "shop", "labels": {application_pods.STATUS_LABEL: "injected"}}
        world.clusters["aks"].put({"kind": "Pod", "metadata": metadata, "spec": {}, "status": {"phase": "Running"}})
    old = world.state.ca_certificate()
    result = meshkit("leave", "eks", "--yes")
    assert result.code == int(has_pod), result.err
    assert ("you must restart your pods" in result.err) == has_pod
    assert (old in world.state.ca_certificate()) == has_pod
    assert list(world.state.secrets().due) == (ALL if has_pod else [])


def test_restore_of_older_backup_revokes_the_root_again(exposed):
    mesh = exposed.world.wan.store("aks").mesh_ca
    exposed.run(f"backup {exposed.folder}/old.backup")
    exposed.run("leave gke --yes")
    mesh.known, mesh._own = mesh.known[:1], mesh.known[0]  # the fake's snapshots lack the CA
    exposed.run(f"restore {exposed.folder}/old.backup --yes")
    assert (len(mesh.known), read_revoked_roots(exposed), list_due(exposed)) == (2, ["0"], [])
    assert mesh_ca.RESTORED_AT in mesh.settings["Config"]
