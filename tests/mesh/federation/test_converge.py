"""Test that runs continue correctly after an interruption."""

from __future__ import annotations

import base64
import itertools
from pathlib import Path
from typing import Literal

import pytest

from fakes.consul import FakeConsul
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from meshkit.base.errors import ElectionError
from meshkit.base.model.changes import Change
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import runner
from meshkit.probes.control.agent_names import PROBE_RELEASE


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeFederation:
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "state"))
    return FakeFederation()


def count_writes(world: FakeFederation) -> int:
    """Return the number of writes in an uninterrupted first run."""
    killer = Killer(at_write=0)
    runner.run(world.context(killer=killer))
    return killer.writes


def read_secrets(world: FakeFederation) -> dict[str, str]:
    """Return the CA certificates, gossip keys and gateway tokens in all clusters. Later runs must keep them."""
    found = {}
    for dc in world.federation.datacenters:
        for name, key in (
            (consul_names.CA, "tls.crt"),
            (consul_names.GOSSIP, "key"),
            (consul_names.TOKENS["mesh-gateway"], "token"),
        ):
            secret = world.clusters[dc.name].find(Ref("Secret", name, dc.namespace))
            if secret:
                found[f"{dc.name}/{name}"] = base64.b64decode(secret["data"][key]).decode()
    return found


def list_changes(world: FakeFederation) -> tuple[Change, ...]:
    """Return what another run would change, without the verification."""
    planned = runner.plan(world.context())
    return tuple(change for _, changes in planned for change in changes if change.action != "verify")


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
def test_run_continues_after_interruption_at_any_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, moment: Literal["before", "after"]
) -> None:
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "whole"))
    writes = count_writes(FakeFederation())
    assert writes > 20
    for place in range(1, writes + 1):
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / f"{moment}-{place}"))
        world = FakeFederation()
        with pytest.raises(Killed):
            runner.run(world.context(killer=Killer(place, moment)))
        before, authority = read_secrets(world), world.state.authority()
        runner.run(world.context())
        after = read_secrets(world)
        assert len(after) == 6, f"write {place}"
        assert after.items() >= before.items(), f"write {place}"
        assert authority is None or world.state.authority() is not None
        assert authority is None or after[f"eks/{consul_names.CA}"] == authority.certificate_pem, f"write {place}"
        assert list_changes(world) == (), f"write {place}"


def lose_leader(patch, at_write, moment):
    """Fail Consul's n-th write, before or after it is applied. Return a list that gets the write's name."""
    writes = itertools.count(1)
    failed = []

    def wrap(name):
        original = getattr(FakeConsul, name)

        def write(*arguments, **options):
            if next(writes) != at_write:
                return original(*arguments, **options)
            failed.append(name)
            if moment == "after":
                original(*arguments, **options)
            raise ElectionError("consul: leadership lost while committing log")

        patch.setattr(FakeConsul, name, write)

    for name in ("write_policy", "write_token", "write_config_entry", "delete_config_entry"):
        wrap(name)
    return failed


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
def test_run_survives_election_at_any_write_to_consul(tmp_path, monkeypatch, moment):
    for place in itertools.count(1):
        with monkeypatch.context() as patch:
            patch.setenv("MESHKIT_STATE_DIR", str(tmp_path / str(place)))
            world = FakeFederation()
            failed = lose_leader(patch, place, moment)
            runner.run(world.context())
            if not failed:
                break
            assert list_changes(world) == (), failed
            entries = world.context().consul("aks").config_entries("service-intentions")
            assert [entry["Name"] for entry in entries] == ["*"], "a temporary intention is left"
    assert place > 10


def test_run_continues_after_two_interruptions(world: FakeFederation) -> None:
    for place in (28, 4):  # the Secrets are written in any order, and the first run writes most of them
        with pytest.raises(Killed):
            runner.run(world.context(killer=Killer(place, "after")))
    before = read_secrets(world)
    assert before
    runner.run(world.context())
    assert read_secrets(world).items() >= before.items()
    assert list_changes(world) == ()


@pytest.mark.parametrize("status", ["pending-install", "pending-upgrade", "failed"])
@pytest.mark.parametrize("release", [consul_names.CONSUL_RELEASE, PROBE_RELEASE])
def test_run_finishes_incomplete_release(world: FakeFederation, release: str, status: str) -> None:
    runner.run(world.context())
    before = read_secrets(world)
    world.wan.helms["eks"].leave(release, "consul", status)
    runner.run(world.context())
    found = world.wan.helms["eks"].release(release, "consul")
    assert found is not None
    assert found.status == "deployed"
    assert read_secrets(world) == before
    assert list_changes(world) == ()


def test_run_waits_for_interrupted_link(world: FakeFederation) -> None:
    world.wan.cut("aks", "eks")
    world.clock.at(20, lambda: world.wan.heal("aks", "eks"))
    runner.run(world.context())
    assert world.clock.slept_s >= 20


def test_new_cluster_gets_existing_secrets(world: FakeFederation) -> None:
    runner.run(world.context())
    before = read_secrets(world)
    world.add_cluster("gke")
    world.grow(("aks", "eks", "gke"))
    runner.run(world.context())
    after = read_secrets(world)
    assert after.items() >= before.items()
    assert after[f"gke/{consul_names.GOSSIP}"] == before[f"aks/{consul_names.GOSSIP}"]
    assert after[f"gke/{consul_names.CA}"] == before[f"aks/{consul_names.CA}"]
    assert list_changes(world) == ()
