"""Test replacing the gossip key."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal

import pytest

from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.kubernetes import secret_text
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.rotation.gossip_rotation import STEPS
from meshkit.mesh.federation.state_files import FederationSecrets

GOSSIP = Ref("Secret", "meshkit-gossip", "consul")


def secrets(mesh: FakeFederation) -> FederationSecrets:
    found = mesh.state.secrets()
    assert found
    return found


def keys(mesh: FakeFederation) -> list[list[str]]:
    """Return the keys of each datacenter's servers and Secret."""
    return [
        [*mesh.wan.gossip_keys(name), secret_text(cluster.find(GOSSIP), "key")]
        for name, cluster in mesh.clusters.items()
    ]


def test_rotation_replaces_key_everywhere(mesh: FakeFederation) -> None:
    before = secrets(mesh)
    results = runner.run(mesh.context(), STEPS)
    after = secrets(mesh)
    assert after.gossip != before.gossip
    assert after == FederationSecrets(after.gossip, before.tokens)
    assert keys(mesh) == [[after.gossip.reveal()] * 2] * 2
    assert all(result.changes for result in results)


def test_each_rotation_creates_another_key(mesh: FakeFederation) -> None:
    found = {secrets(mesh).gossip}
    for _ in range(2):
        runner.run(mesh.context(), STEPS)
        found.add(secrets(mesh).gossip)
    assert len(found) == 3


def test_plan_changes_nothing(mesh: FakeFederation) -> None:
    before = keys(mesh)
    planned = runner.plan(mesh.context(), STEPS)
    assert [step.name for step, changes in planned if changes] == [step.name for step in STEPS]
    assert keys(mesh) == before


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
def test_rotation_continues_after_interruption_at_any_write(
    create: Callable[[], FakeFederation], moment: Literal["before", "after"]
) -> None:
    """The datacenters stay connected after each interruption, even if the next run starts much later."""
    killer = Killer(at_write=0)
    runner.run(create().context(killer=killer), STEPS)
    assert killer.writes > 10
    for place in range(1, killer.writes + 1):
        mesh = create()
        with pytest.raises(Killed):
            runner.run(mesh.context(killer=Killer(place, moment)), STEPS)
        assert mesh.wan.reaches("aks", "eks"), f"write {place}"
        runner.run(mesh.next_run(), STEPS)
        after = secrets(mesh)
        assert after == FederationSecrets(after.gossip, after.tokens), f"write {place}"
        assert keys(mesh) == [[after.gossip.reveal()] * 2] * 2, f"write {place}"


def test_unreachable_datacenter_prevents_rotation(mesh: FakeFederation) -> None:
    before, held = keys(mesh), secrets(mesh)
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError) as raised:
        runner.run(mesh.context(), STEPS)
    assert "meshkit leave eks --skip-unreachable" in raised.value.hint
    mesh.clusters["eks"].faults.unreachable = False
    assert (keys(mesh), secrets(mesh)) == (before, held)


def test_missing_server_prevents_use_of_new_key(mesh: FakeFederation) -> None:
    # Servers that don't respond would lose their connection if the others used the new key.
    servers = mesh.clusters["eks"].find(Ref("StatefulSet", "consul-server", "consul"))
    assert servers
    servers["spec"]["replicas"] = 3
    old = secrets(mesh).gossip.reveal()
    mesh.clusters["eks"].put(servers)
    with pytest.raises(MeshkitError, match="new gossip key not installed on 2 of 4 members of pool WAN yet"):
        runner.run(mesh.context(timeout_s=5), STEPS[1:])
    assert [each[0] for each in keys(mesh)] == [old] * 2
