"""Test replacing ACL tokens."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation, officially
from meshkit.base.errors import DeadlineError, UnreachableError
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation import rotation_plans
from meshkit.mesh.federation.rotation.secret_replacement import CHECK
from meshkit.mesh.federation.rotation.token_rotation import STEPS
from meshkit.mesh.federation.state_files import FederationSecrets
from meshkit.mesh.federation.steps.verify_step import HEALTH_TIMEOUT_S


def secrets(mesh: FakeFederation) -> FederationSecrets:
    found = mesh.state.secrets()
    assert found
    return found


def check_tokens(mesh: FakeFederation, old: FederationSecrets) -> None:
    """Check that all tokens are new, and that each datacenter accepts only the new tokens."""
    new = secrets(mesh)
    assert new == FederationSecrets(old.gossip, new.tokens)
    assert not set(new.tokens.values()) & set(old.tokens.values())
    for name in mesh.clusters:
        assert set(mesh.wan.store(name).tokens) == {token.reveal() for token in new.tokens.values()}


def cut_link_beyond_health_timeout(mesh: FakeFederation) -> None:
    """Separate the datacenters for longer than a rotation's usual health check waits."""
    mesh.wan.cut("aks", "eks")
    mesh.clock.at(mesh.clock.monotonic() + 3 * HEALTH_TIMEOUT_S, lambda: mesh.wan.heal("aks", "eks"))


def test_rotation_replaces_all_tokens(mesh: FakeFederation) -> None:
    old = secrets(mesh)
    runner.run(mesh.context(), STEPS)
    check_tokens(mesh, old)
    assert mesh.wan.replicates("eks")


def test_new_tokens_have_same_permissions(mesh: FakeFederation) -> None:
    old = secrets(mesh)
    permissions = {name: mesh.wan.store("aks").tokens[token.reveal()] for name, token in old.tokens.items()}
    runner.run(mesh.context(), STEPS)
    for name, token in secrets(mesh).tokens.items():
        found = mesh.wan.store("aks").tokens[token.reveal()]
        assert found == permissions[name] | {"AccessorID": found["AccessorID"]}


@pytest.mark.long
def test_rotation_continues_after_interruption_at_any_write(create: Callable[[], FakeFederation]) -> None:
    killer = Killer(at_write=0)
    runner.run(create().context(killer=killer), STEPS)
    assert killer.writes > 20
    for place in range(1, killer.writes + 1):
        mesh = create()
        old = secrets(mesh)
        with pytest.raises(Killed):
            runner.run(mesh.context(killer=Killer(place)), STEPS)
        assert mesh.wan.replicates("eks"), f"write {place}"
        runner.run(mesh.next_run(), STEPS)
        check_tokens(mesh, old)


@pytest.mark.parametrize("name", ["tokens", "gossip-key"])
def test_first_check_uses_full_timeout_only_after_interrupted_token_rotation(mesh: FakeFederation, name: str) -> None:
    runner.run(mesh.context(), rotation_plans.ROTATIONS[name][:-1])
    cut_link_beyond_health_timeout(mesh)
    with nullcontext() if name == "tokens" else pytest.raises(DeadlineError):
        runner.run(mesh.context(timeout_s=600), [CHECK])


@pytest.mark.parametrize(("uptime_s", "waits"), [(10, True), (3600, False)])
def test_first_check_waits_for_a_server_whose_node_has_returned(mesh, monkeypatch, uptime_s, waits):
    cluster = mesh.clusters["aks"]
    list_objects = cluster.list

    def list_with_second_server(kind, *arguments, **options):
        found = list_objects(kind, *arguments, **options)
        if kind != "Pod" or options.get("selector") != SERVER_SELECTOR:
            return found
        return [started(found[0], cluster.clock() - timedelta(seconds=each)) for each in (3600, uptime_s)]

    monkeypatch.setattr(cluster, "list", list_with_second_server)
    cut_link_beyond_health_timeout(mesh)
    with nullcontext() if waits else pytest.raises(DeadlineError):
        runner.run(mesh.context(timeout_s=600), [CHECK])


def started(pod, time):
    status = {"name": "consul", "ready": True, "state": {"running": {"startedAt": time.isoformat()}}}
    return pod | {"status": pod["status"] | {"containerStatuses": [status]}}


@pytest.mark.parametrize("name", ["tokens", "gossip-key"])
def test_last_check_uses_full_timeout_only_after_token_rotation(mesh: FakeFederation, name: str) -> None:
    cut_link_beyond_health_timeout(mesh)
    assert (rotation_plans.find_problem(mesh.context(timeout_s=600), [name]) is None) == (name == "tokens")


def test_rotation_finishes_that_of_interrupted_removal(mesh: FakeFederation) -> None:
    old = secrets(mesh)
    before_restart = rotation_plans.get_steps(mesh.federation, ("gossip-key", "tokens"))[:-2]
    runner.run(mesh.context(), before_restart)
    runner.run(mesh.context(), STEPS)
    check_tokens(mesh, replace(old, gossip=secrets(mesh).gossip))


def test_rotation_creates_tokens_that_interrupted_one_lacks(mesh: FakeFederation) -> None:
    # An interrupted run of an older version can have replaced only some tokens.
    runner.run(mesh.context(), STEPS[:-2])
    mesh.state.save_secrets(secrets(mesh).forget(("bootstrap",)))
    runner.run(mesh.context(), STEPS)
    assert {token.reveal() for token in secrets(mesh).tokens.values()} <= set(mesh.wan.store("eks").tokens)
    assert mesh.wan.replicates("eks")


def test_rotation_replaces_tokens_of_official_chart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "official"))
    mesh = FakeFederation(polls=0)
    mesh.federation = officially(mesh.federation)
    runner.run(mesh.context())
    old = secrets(mesh)
    runner.run(mesh.context(), rotation_plans.get_steps(mesh.federation, ["tokens"]))
    new = secrets(mesh)
    for name in mesh.clusters:
        found = set(mesh.wan.store(name).tokens)
        assert found == {new.tokens[token].reveal() for token in ("bootstrap", "replication", "probe")}
    assert not found & {token.reveal() for token in old.tokens.values()}
    assert mesh.wan.replicates("eks")


def test_unreachable_datacenter_prevents_rotation(mesh: FakeFederation) -> None:
    old = secrets(mesh)
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError):
        runner.run(mesh.context(), STEPS)
    assert secrets(mesh) == old
