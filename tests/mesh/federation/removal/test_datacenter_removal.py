"""Test removing datacenters from a federation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import pytest

from fakes import plans, saved_federations
from fakes.faults import Killed, Killer
from fakes.federation import OFFICIAL, FakeFederation, officially
from fakes.kube import FakeCluster
from meshkit.base.errors import DeadlineError, MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.clusters.backends.client_protocols import Consul, Ref
from meshkit.mesh.consul.consul_names import auth_method
from meshkit.mesh.federation import markers, runner
from meshkit.mesh.federation.charts.official import official_source
from meshkit.mesh.federation.mesh_manifests import FEDERATION_CONFIGMAP
from meshkit.mesh.federation.removal import datacenter_removal, teardown
from meshkit.mesh.federation.removal.datacenter_removal import RemovalPlan
from meshkit.mesh.federation.rotation import gossip_rotation, token_rotation
from meshkit.mesh.federation.state_directory import State


@pytest.fixture
def three() -> FakeFederation:
    """Return three federated clusters."""
    return saved_federations.federate(FakeFederation(), "three")


def leave(
    world: FakeFederation,
    *names: str,
    unreachable: bool = False,
    keep_secrets: bool = False,
    killer: Killer | None = None,
) -> None:
    """Run ``meshkit leave`` with the federation in the state directory."""
    context = world.context(killer=killer)
    try:
        plan = datacenter_removal.plan_removal(context, names or ("gke",))
        if plan.datacenters and not unreachable:
            plans.for_removal(context, plan.datacenters)
        datacenter_removal.remove_from_federation(
            context,
            plan,
            skip=plan.names if unreachable else (),
            keep_secrets=keep_secrets,
        )
    finally:
        identity = world.state.identity()
        assert identity
        world.federation = identity.federation


def members(world: FakeFederation, name: str) -> set[str]:
    """Return the datacenters that a datacenter's servers list as WAN members."""
    return {member.datacenter for member in world.context().consul(name).wan_members()}


def changed(world: FakeFederation) -> Sequence[Change]:
    found = runner.plan(world.context())
    return [change for _, changes in found for change in changes if change.action != "verify"]


@pytest.mark.parametrize("keep_secrets", [False, True])
def test_secrets_that_datacenter_knows_are_replaced(three: FakeFederation, *, keep_secrets: bool) -> None:
    # Consul replicates all tokens to the removed datacenter, including the management token.
    old = three.state.secrets()
    leave(three, keep_secrets=keep_secrets)
    new = three.state.secrets()
    assert old
    assert new
    changed = {name for name in old.tokens if old.tokens[name] != new.tokens[name]}
    assert changed == (set() if keep_secrets else old.tokens.keys())
    assert (old.gossip == new.gossip) == keep_secrets


@pytest.mark.parametrize("steps", [4, -1], ids=["distributed", "in use"])
def test_secrets_of_interrupted_rotation_are_replaced(three: FakeFederation, steps: int) -> None:
    runner.run(three.context(), (*token_rotation.STEPS[2:steps], *gossip_rotation.STEPS[2:steps]))
    known_tokens, known_keys = set(three.wan.store("gke").tokens), set(three.wan.gossip_keys("gke"))
    assert len(known_keys) == 2
    leave(three)
    assert not known_tokens & three.wan.store("aks").tokens.keys()
    assert not known_keys & set(three.wan.gossip_keys("aks"))


def test_chart_is_downloaded_before_consul_is_deleted() -> None:
    three = FakeFederation(("aks", "eks", "gke"), polls=0)
    three.federation = replace(officially(three.federation), chart_path="")
    for helm in three.wan.helms.values():
        helm.repository["2.1.0"] = OFFICIAL
    runner.run(three.context())
    for file in official_source.get_path(three.federation).parent.iterdir():
        file.unlink()  # as on another machine
    three.wan.helms["aks"].repository.clear()
    before = three.clusters["gke"].everything()
    with pytest.raises(MeshkitError, match="has no chart"):
        leave(three)
    assert three.clusters["gke"].everything() == before
    three.wan.helms["aks"].repository["2.1.0"] = OFFICIAL
    leave(three, keep_secrets=True)
    assert [dc.name for dc in three.federation.datacenters] == ["aks", "eks"]


def test_removed_cluster_can_not_log_in_to_official_chart() -> None:
    three = FakeFederation(("aks", "eks", "gke"), polls=0)
    three.federation = officially(three.federation)
    runner.run(three.context())
    primary, old = three.wan.store("aks"), three.state.secrets()
    primary.auth_methods = {auth_method("eks"), auth_method("gke")}
    leave(three)
    assert primary.auth_methods == {auth_method("eks")}
    assert old
    assert not {token.reveal() for token in old.tokens.values()} & primary.tokens.keys()


def test_datacenter_is_removed_everywhere(three: FakeFederation) -> None:
    leave(three)
    assert three.clusters["gke"].everything() == FakeCluster("gke").everything()
    assert [dc.name for dc in three.federation.datacenters] == ["aks", "eks"]
    assert members(three, "aks") == members(three, "eks") == {"aks", "eks"}
    assert three.state.server_certificate("gke") is None
    marker = markers.read_marker(three.clusters["aks"], "consul")
    assert marker
    assert [dc.name for dc in marker.layout] == ["aks", "eks"]
    assert changed(three) == []


def test_unreachable_datacenter_is_removed_from_others(three: FakeFederation) -> None:
    three.clusters["gke"].faults.unreachable = True
    three.wan.cut("gke", "aks")
    three.wan.cut("gke", "eks")
    asked = three.clusters["gke"].faults.calls
    leave(three, unreachable=True)
    assert three.clusters["gke"].faults.calls == asked
    assert members(three, "aks") == members(three, "eks") == {"aks", "eks"}


def test_unreachable_cluster_changes_nothing(three: FakeFederation) -> None:
    """The hint contains the option for clusters that no longer exist."""
    three.clusters["gke"].faults.unreachable = True
    with pytest.raises(UnreachableError, match="gke: can't connect to the API server") as raised:
        leave(three)
    hint = "check the connection, or skip the cluster if it no longer exists: meshkit leave gke --skip gke"
    assert raised.value.hint == hint
    identity = three.state.identity()
    assert identity
    assert len(identity.federation.datacenters) == 3


@pytest.mark.parametrize("place", [1, 4, 8, 14, 17, 19])
def test_interrupted_removal_can_be_repeated(three: FakeFederation, place: int) -> None:
    with pytest.raises(Killed):
        leave(three, keep_secrets=True, killer=Killer(place))
    leave(three)
    assert three.state.server_certificate("gke") is None
    assert three.clusters["gke"].everything() == FakeCluster("gke").everything()
    assert changed(three) == []


def test_two_unreachable_datacenters_are_removed_together(three: FakeFederation) -> None:
    """The two unreachable clusters get no requests."""
    for name in ("eks", "gke"):
        three.clusters[name].faults.unreachable = True
        three.wan.cut(name, "aks")
    asked = [three.clusters[name].faults.calls for name in ("eks", "gke")]
    leave(three, "gke", "eks", unreachable=True)
    assert [three.clusters[name].faults.calls for name in ("eks", "gke")] == asked
    assert [dc.name for dc in three.federation.datacenters] == ["aks"]
    assert members(three, "aks") == {"aks"}
    assert changed(three) == []


def test_removal_waits_for_leader(three: FakeFederation) -> None:
    three.wan.cut("gke", "aks")
    three.wan.cut("gke", "eks")
    context, opened = three.context(), list[str]()

    def consul(name: str) -> Consul:
        opened.append(name)
        if opened.count(name) == 1:
            raise UnreachableError("no reachable Consul server has a leader yet", scope=name)
        return context.consul(name)

    teardown.remove_wan_members(replace(context, consul=consul), (three.federation.datacenters[2],))
    assert sorted(set(opened)) == ["aks", "eks"]
    assert members(three, "aks") == members(three, "eks") == {"aks", "eks"}


def test_removal_continues_after_failed_steps(three: FakeFederation) -> None:
    three.state.forget_datacenter("gke")  # another machine has created it
    three.wan.cut("aks", "eks")
    with pytest.raises(DeadlineError):
        leave(three)
    three.wan.heal("aks", "eks")
    leave(three)
    assert changed(three) == []
    with pytest.raises(UsageError, match="has no datacenter gke"):
        leave(three)


def test_unfinished_removal_is_reported(three: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """The removed cluster's administrators still have valid secrets."""

    def fail(*_: object) -> None:
        raise MeshkitError("no space left")

    monkeypatch.setattr(State, "save_secrets", fail)
    with pytest.raises(MeshkitError, match="no space left"):
        leave(three)
    notes = [event.text for event in three.events if isinstance(event, Note)]
    assert notes == ["the removed clusters still have valid secrets. To finish the removal, run: meshkit leave gke"]


def test_another_machine_can_finish_removal(three: FakeFederation) -> None:
    """The other machine finds the removal in a cluster that still lists the datacenter."""
    marker = three.clusters["eks"].get(Ref("ConfigMap", FEDERATION_CONFIGMAP, "consul"))
    assert marker
    leave(three, keep_secrets=True)
    three.clusters["eks"].put({**marker, "kind": "ConfigMap"})
    with pytest.raises(MeshkitError) as raised:
        runner.run(three.context())
    assert raised.value.hint.endswith("meshkit leave gke")
    leave(three)
    assert changed(three) == []


def test_removed_datacenter_can_join_again(three: FakeFederation) -> None:
    leave(three)
    three.grow(("aks", "eks", "gke"))
    runner.run(three.context())
    assert changed(three) == []


@pytest.mark.parametrize(
    ("name", "line", "hint"),
    [
        pytest.param(
            "azure",
            "federation mesh has no datacenter azure",
            "use one of these datacenters: aks, eks",
            id="unknown datacenter",
        ),
        pytest.param(
            "aks",
            "can't remove the primary aks, because it stores the federation's ACL tokens and intentions",
            "make another datacenter the primary first with meshkit promote NAME, "
            "or remove the whole federation: meshkit destroy",
            id="primary",
        ),
    ],
)
def test_invalid_datacenter_is_refused(world: FakeFederation, name: str, line: str, hint: str) -> None:
    with pytest.raises(UsageError) as raised:
        datacenter_removal.plan_removal(world.context(), (name,))
    assert raised.value.message == line
    assert raised.value.hint.startswith(hint)


@pytest.mark.parametrize("lost", ["federation.json", "authority.pem"])
def test_removal_requires_state_directory(three: FakeFederation, lost: str) -> None:
    (three.state.path / lost).unlink()
    before = three.clusters["gke"].everything()
    with pytest.raises(MeshkitError, match="the federation's state directory is missing"):
        datacenter_removal.remove_from_federation(
            three.context(), RemovalPlan(("gke",), three.federation.secondaries[1:])
        )
    assert three.clusters["gke"].everything() == before
