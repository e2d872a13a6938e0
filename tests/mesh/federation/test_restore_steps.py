"""Test the restore of a datacenter, also on servers that limit the size of requests."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from dataclasses import replace

import pytest

from fakes.consul import FakeConsul
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from fakes.mesh_ca import FakeMeshCa
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import get_value, merge_values
from meshkit.clusters.backends.client_protocols import Manifest, Ref, SnapshotTooLargeError
from meshkit.mesh.federation import federation_lock, restored_root, runner
from meshkit.mesh.federation.backup_archive import Backup
from meshkit.mesh.federation.backup_creation import create_backup
from meshkit.mesh.federation.install import mesh_releases, mesh_workloads
from meshkit.mesh.federation.restore_steps import create_steps, send_snapshot
from meshkit.mesh.federation.rotation import gossip_rotation, mesh_ca, token_rotation

ENTRY = {"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "web", "Action": "allow"}]}


@pytest.fixture
def backup(mesh: FakeFederation) -> Backup:
    """Return a backup of a federation with an intention."""
    consul(mesh, "aks").write_config_entry(ENTRY)
    return create_backup(mesh.context())[0]


def consul(mesh: FakeFederation, name: str) -> FakeConsul:
    held = mesh.state.secrets()
    assert held
    return FakeConsul(mesh.wan, name, held.tokens["bootstrap"].reveal())


def restore(mesh: FakeFederation, backup: Backup, killer: Killer | None = None) -> None:
    """Restore the primary."""
    with federation_lock.held(mesh.context(killer=killer)) as locked:
        runner.run(locked, create_steps(mesh.federation, "aks", backup))


def can_connect(mesh: FakeFederation, name: str) -> bool:
    return consul(mesh, name).allowed("web", "api")


def test_lost_primary_keeps_tokens_and_intentions(mesh: FakeFederation, backup: Backup) -> None:
    before = set(mesh.wan.store("aks").tokens)
    mesh.add_cluster("aks")  # replaces the old one
    restore(mesh, backup)
    assert set(mesh.wan.store("aks").tokens) == before
    assert mesh.wan.store("aks").deregistered == ["consul-server-0"]
    assert can_connect(mesh, "aks")
    assert can_connect(mesh, "eks")


def has_restarted(mesh: FakeFederation, name: str) -> bool:
    servers = mesh.clusters[name].get(Ref("StatefulSet", "consul-server", "consul"))
    return mesh_workloads.RESTART_ANNOTATION in (get_value(servers, "spec.template.metadata.annotations") or {})


def keep_newer_root(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, until: Callable[[], bool]) -> None:
    """Rotate the root CA, and lose the primary. The secondary keeps the new root until a condition is met."""
    mesh_ca.create_root(mesh.context())
    assert mesh_ca.get_active_root(mesh.context(), "eks")["ID"] == "1"
    replicate = FakeMeshCa.replicate
    monkeypatch.setattr(FakeMeshCa, "replicate", lambda own, primary: until() and replicate(own, primary))
    mesh.add_cluster("aks")


def test_secondary_restarts_if_it_keeps_a_newer_root(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    keep_newer_root(mesh, monkeypatch, until=lambda: has_restarted(mesh, "eks"))
    restore(mesh, backup)
    assert mesh_ca.get_active_root(mesh.context(), "eks")["ID"] == "0"


def test_secondary_does_not_restart_if_it_follows_the_root_soon(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = math.inf
    keep_newer_root(mesh, monkeypatch, until=lambda: mesh.clock.monotonic() > end)
    with federation_lock.held(mesh.context()) as locked:
        steps = create_steps(mesh.federation, "aks", backup)
        runner.run(locked, steps[: steps.index(restored_root.STEP)])
        end = mesh.clock.monotonic() + restored_root.PATIENCE_S / 2
        (result,) = runner.run(locked, [restored_root.STEP])
    assert [change.datacenter for change in result.changes] == ["eks"]
    assert mesh_ca.get_active_root(mesh.context(), "eks")["ID"] == "0"
    assert not has_restarted(mesh, "eks")


def test_secondary_does_not_restart_without_a_path_to_the_primary(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise UnreachableError("no path to datacenter")

    keep_newer_root(mesh, monkeypatch, until=lambda: False)
    with federation_lock.held(mesh.context()) as locked:
        steps = create_steps(mesh.federation, "aks", backup)
        runner.run(locked, steps[: steps.index(restored_root.STEP)])
        monkeypatch.setattr(FakeConsul, "services", fail)
        with pytest.raises(MeshkitError, match="no path to datacenter"):
            runner.run(locked, [restored_root.STEP])
    assert not has_restarted(mesh, "eks")


def test_federate_refuses_to_replace_lost_data(mesh: FakeFederation, backup: Backup) -> None:
    # If the primary were empty, the other datacenter would delete its own tokens and intentions.
    mesh.add_cluster("aks")  # replaces the old one
    with (
        pytest.raises(MeshkitError, match="aks: the primary has lost its tokens and intentions") as raised,
        federation_lock.held(mesh.context()) as locked,
    ):
        runner.run(locked)
    assert raised.value.hint == "restore the data from a backup: meshkit restore FILE"
    restore(mesh, backup)
    assert can_connect(mesh, "eks")


def test_restore_keeps_newer_tokens_and_revokes_old_ones(mesh: FakeFederation, backup: Backup) -> None:
    held = mesh.state.secrets()
    assert held
    mesh.state.save_secrets(held.prepare(("agent",)).switch(("agent",)).forget(("agent",)))
    restore(mesh, backup)
    new = mesh.state.secrets()
    assert new
    valid = mesh.wan.store("aks").tokens
    assert new.tokens["agent"].reveal() in valid
    assert held.tokens["agent"].reveal() not in valid


def test_restore_keeps_tokens_of_unfinished_rotation(mesh: FakeFederation, backup: Backup) -> None:
    # Servers that have not restarted still use the old token.
    held = mesh.state.secrets()
    assert held
    mesh.state.save_secrets(held.prepare(("agent",)).switch(("agent",)))
    restore(mesh, backup)
    assert held.tokens["agent"].reveal() in mesh.wan.store("aks").tokens


def test_servers_read_new_management_token_before_restore(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an interrupted rotation, the servers still use the old token. The backup doesn't contain the new one."""
    runner.run(mesh.context(), token_rotation.STEPS[:-2])
    restore_snapshot, reasons = FakeConsul.restore_snapshot, list[str]()

    def watch(consul: FakeConsul, content: bytes) -> None:
        servers = mesh.clusters["aks"].get(Ref("StatefulSet", "consul-server", "consul"))
        assert servers
        reasons.extend(servers["spec"]["template"]["metadata"].get("annotations", {}).values())
        restore_snapshot(consul, content)

    monkeypatch.setattr(FakeConsul, "restore_snapshot", watch)
    restore(mesh, backup)
    assert [reason for reason in reasons if "restore" in reason]


def test_restored_secondary_waits_for_current_tokens(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The backup contains only old tokens. The primary replicates the current tokens a moment later."""
    runner.run(mesh.context(), token_rotation.STEPS)
    restore_snapshot = FakeConsul.restore_snapshot

    def restore_slowly(consul: FakeConsul, content: bytes) -> None:
        restore_snapshot(consul, content)
        mesh.wan.cut("eks", "aks")
        mesh.clock.at(mesh.clock.slept_s + 2, lambda: mesh.wan.heal("eks", "aks"))

    monkeypatch.setattr(FakeConsul, "restore_snapshot", restore_slowly)
    with federation_lock.held(mesh.context()) as locked:
        runner.run(locked, create_steps(mesh.federation, "eks", backup))
    assert can_connect(mesh, "eks")


def test_recovered_secondary_waits_for_tokens(mesh: FakeFederation, backup: Backup) -> None:
    """New servers have no tokens until Consul replicates the tokens from the primary."""
    mesh.add_cluster("eks")  # replaces the old one
    mesh.wan.cut("eks", "aks")
    mesh.clock.at(mesh.clock.slept_s + 5, lambda: mesh.wan.heal("eks", "aks"))
    with federation_lock.held(mesh.context()) as locked:
        runner.run(locked, create_steps(mesh.federation, "eks", backup))
    assert can_connect(mesh, "eks")


def test_interrupted_restore_keeps_tokens_of_secondaries(
    mesh: FakeFederation, backup: Backup, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The backup lacks the current tokens. Secondaries delete all tokens that the primary doesn't have."""
    runner.run(mesh.context(), token_rotation.STEPS)
    new = mesh.state.secrets()
    assert new
    write_token = FakeConsul.write_token

    def write_and_die(consul: FakeConsul, secret: str, accessor: str, body: Manifest) -> None:
        write_token(consul, secret, accessor, body)
        raise Killed

    monkeypatch.setattr(FakeConsul, "write_token", write_and_die)
    with pytest.raises(Killed):
        restore(mesh, backup)
    assert {token.reveal() for token in new.tokens.values()} <= set(mesh.wan.store("eks").tokens)


def test_restore_revokes_tokens_of_rotation_that_backup_interrupted(mesh: FakeFederation) -> None:
    held = mesh.state.secrets()
    assert held
    runner.run(mesh.context(), token_rotation.STEPS[:-1])
    during = create_backup(mesh.context())[0]
    runner.run(mesh.context(), token_rotation.STEPS[-1:])
    restore(mesh, during)
    assert not {token.reveal() for token in held.tokens.values()} & set(mesh.wan.store("aks").tokens)


def test_restore_works_after_gossip_key_was_replaced(mesh: FakeFederation, backup: Backup) -> None:
    runner.run(mesh.context(), gossip_rotation.STEPS)
    mesh.add_cluster("aks")  # replaces the old one
    restore(mesh, backup)
    assert mesh.wan.reaches("eks", "aks")


@pytest.mark.parametrize("share", [0.3, 0.6, 0.9])
def test_interrupted_recovery_can_be_repeated(mesh: FakeFederation, backup: Backup, share: float) -> None:
    mesh.add_cluster("aks")  # replaces the old one
    with pytest.raises(Killed):
        restore(mesh, backup, Killer(int(share * 30)))
    restore(mesh, backup)
    assert can_connect(mesh, "eks")


LIMIT = "http_max_request_body_size"


def read_values(mesh):
    return mesh.context().helm("aks").values("consul", "consul")


def read_limits(values):
    return json.loads(get_value(values, "server.extraConfig") or "{}").get("limits", {})


def limit_requests(mesh, monkeypatch):
    """Let the primary refuse snapshots above its release's limit. Return the release's values at each accepted one."""
    restore_snapshot, accepted = FakeConsul.restore_snapshot, []

    def restore_if_small(consul, content):
        if len(content) > read_limits(read_values(mesh)).get(LIMIT, 0):
            raise SnapshotTooLargeError("too large")
        accepted.append(read_values(mesh))
        restore_snapshot(consul, content)

    monkeypatch.setattr(FakeConsul, "restore_snapshot", restore_if_small)
    return accepted


@pytest.mark.parametrize("is_lost", [False, True], ids=["running primary", "lost primary"])
def test_limit_is_raised_only_during_restore(mesh, monkeypatch, is_lost):
    backup, _ = create_backup(mesh.context())
    before = read_values(mesh)
    accepted = limit_requests(mesh, monkeypatch)
    if is_lost:
        mesh.add_cluster("aks")  # replaces the old one

    with federation_lock.held(mesh.context()) as locked:
        runner.run(locked, create_steps(mesh.federation, "aks", backup))

    (values,) = accepted
    assert read_limits(values) == {LIMIT: len(backup.snapshots["aks"])}
    assert values["meshGateway"]["replicas"] == before["meshGateway"]["replicas"]
    assert read_limits(read_values(mesh)) == {}


def test_settings_and_closed_gateway_stay_with_official_chart(official, monkeypatch):
    context = official.context()
    primary = official.federation.primary
    snapshot = context.consul("aks").snapshot()
    release = mesh_releases.create_consul_spec(context, primary, mesh_releases.require_gateway_addresses(context))
    closed = merge_values(release.values, {"meshGateway": {"replicas": 0}})
    mesh_releases.install(context, "restore", primary, replace(release, values=closed))
    before = json.loads(read_values(official)["server"]["extraConfig"])
    accepted = limit_requests(official, monkeypatch)

    send_snapshot(context, primary, snapshot)

    (values,) = accepted
    assert json.loads(values["server"]["extraConfig"]) == before | {"limits": {LIMIT: len(snapshot)}}
    assert values["meshGateway"]["replicas"] == 0


def test_release_of_gitops_stays_unchanged(mesh, monkeypatch):
    snapshot = mesh.context().consul("aks").snapshot()
    limit_requests(mesh, monkeypatch)
    mesh.federation = replace(mesh.federation, gitops=True)

    with pytest.raises(SnapshotTooLargeError):
        send_snapshot(mesh.context(), mesh.federation.primary, snapshot)

    assert read_limits(read_values(mesh)) == {}
