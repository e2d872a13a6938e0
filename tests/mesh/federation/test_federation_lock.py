"""Test the lock that prevents simultaneous changes of a federation."""

from __future__ import annotations

import getpass
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import pytest

from fakes import plans
from fakes.federation import FakeFederation, described
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Finished
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import helm_releases
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.federation import federation_lock, runner, shared_state, temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import trust_step
from meshkit.mesh.federation.upgrade import datacenter_upgrades

LEASE = Ref("Lease", "meshkit", "consul")
CHANGE = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "change", "namespace": "consul"}}


@pytest.fixture
def other(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Context:
    """Return the context of a run on another machine."""
    known = mesh.state.identity()
    assert known
    with monkeypatch.context() as patched:
        patched.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
        state = State("mesh")
    shared_state.refresh(state, known, lambda dc: mesh.clusters[dc.context], dict)
    return mesh.context(state=state)


def write(context: Context, datacenter: str = "eks") -> None:
    context.kube[datacenter].apply(CHANGE)


def holder(mesh: FakeFederation) -> str:
    found = mesh.clusters["aks"].find(LEASE)
    return str(found["spec"]["holderIdentity"]) if found else "no lease"


def test_lease_is_acquired_before_first_write_and_released(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("USER", raising=False)  # as in cron jobs and containers
    with federation_lock.held(mesh.context()) as context:
        context.kube["eks"].get(LEASE)
        assert holder(mesh) == "no lease"
        write(context)
        assert holder(mesh).startswith(f"{getpass.getuser()}@")
    assert holder(mesh) == ""


def test_second_run_on_same_machine_is_refused(mesh: FakeFederation) -> None:
    with (
        federation_lock.held(mesh.context()),
        pytest.raises(MeshkitError, match=r"another meshkit command is changing federation mesh \(process \d+\)"),
        federation_lock.held(mesh.context()),
    ):
        pass


@pytest.mark.parametrize("change", ["grown", "gone"])
def test_change_by_another_run_on_same_machine_is_kept(mesh: FakeFederation, change: str) -> None:
    context = mesh.context()
    context.state.identity()
    if change == "grown":
        mesh.state.save_identity(described(("aks", "eks", "gke")))
    else:
        mesh.state.remove()
    before = mesh.state.identity()
    with pytest.raises(MeshkitError, match="another run changed the federation"), federation_lock.held(context):
        pass
    assert mesh.state.identity() == before


def test_run_on_another_machine_is_refused(mesh: FakeFederation, other: Context) -> None:
    with federation_lock.held(mesh.context()) as first:
        write(first)
        with (
            pytest.raises(MeshkitError, match=r"\w+ has been changing federation mesh on machine ") as raised,
            federation_lock.held(other) as second,
        ):
            write(second)
        assert "2026-01-01 12:0" in raised.value.text
        assert "60 s" in raised.value.hint
        write(first)
    with federation_lock.held(other) as second:
        write(second)


def test_refused_run_does_not_save_its_settings(mesh: FakeFederation, other: Context) -> None:
    before = other.state.identity()
    with (
        federation_lock.held(mesh.context()) as first,
        federation_lock.held(replace(other, federation=described(gateways=2))) as second,
    ):
        write(first)
        for change in (trust_step.act, shared_state.publish, datacenter_upgrades.check_health):
            with pytest.raises(MeshkitError, match="has been changing federation mesh") as raised:
                change(second)
            assert raised.value.code == "federation_locked"
        assert other.state.identity() == before


def test_expired_lease_is_taken_over_and_stops_the_old_run(mesh: FakeFederation, other: Context) -> None:
    with federation_lock.held(mesh.context()) as first:
        write(first)
        mesh.clock.advance(61)  # a suspended machine renews nothing
        with federation_lock.held(other) as second:
            write(second)
            with pytest.raises(MeshkitError, match="has been changing federation mesh"):
                write(first)
            write(second)
        with pytest.raises(MeshkitError, match="another run changed the federation"):
            write(first)


def test_lease_is_renewed_during_long_writes(
    mesh: FakeFederation, other: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Some writes take long, for example if Helm installs a release.
    monkeypatch.setattr("meshkit.clusters.lease.RENEW_S", 0.01)

    def read_renewal() -> str:
        found = mesh.clusters["aks"].find(LEASE)
        return str(found["spec"]["renewTime"]) if found else ""

    with federation_lock.held(mesh.context()) as first:
        write(first)
        before = read_renewal()
        mesh.clock.advance(50)
        wait_until(lambda: read_renewal() > before, 30, "the renewal", poll_s=0.01)
        mesh.clock.advance(50)
        with (
            pytest.raises(MeshkitError, match="has been changing federation mesh"),
            federation_lock.held(other) as second,
        ):
            write(second)


def with_gateways(context: Context, number: int) -> Context:
    datacenters = tuple(replace(dc, gateways=number) for dc in context.federation.datacenters)
    return replace(context, federation=replace(context.federation, datacenters=datacenters))


def test_two_runs_at_the_same_moment_are_serialized(mesh: FakeFederation, other: Context) -> None:
    # After each step since the first run's first change, a whole run starts on another machine.
    changed: list[bool] = []
    refusals: list[str] = []

    def start_second_run(event: object) -> None:
        if not isinstance(event, Finished) or event.scope:
            return
        changed.append(event.changed)
        if any(changed):
            with pytest.raises(MeshkitError) as refused, federation_lock.held(with_gateways(other, 3)) as second:
                runner.run(second)
            refusals.append(refused.value.code)

    with federation_lock.held(replace(with_gateways(mesh.context(), 2), observe=start_second_run)) as first:
        runner.run(first)

    assert len(refusals) > 1
    assert set(refusals) == {"federation_locked"}
    for cluster in mesh.clusters.values():
        gateways = cluster.find(Ref("Deployment", "consul-mesh-gateway", "consul"))
        assert gateways
        assert gateways["spec"]["replicas"] == 2
    assert holder(mesh) == ""


def test_run_does_not_rely_on_equal_intentions_of_another_run(mesh: FakeFederation, other: Context) -> None:
    # Runs that start in the same second have equal owners, so the second run has nothing to write.
    owner = temporary_intentions.create_federate_owner(other)
    assert owner == temporary_intentions.create_federate_owner(mesh.context())
    pairs = other.federation.pairs

    with federation_lock.held(mesh.context()) as first:
        temporary_intentions.allow(first, pairs, owner)
        with (
            pytest.raises(MeshkitError, match="has been changing federation mesh"),
            federation_lock.held(other) as second,
        ):
            temporary_intentions.allow(second, pairs, owner)


def test_lease_goes_to_one_of_two_simultaneous_runs(
    mesh: FakeFederation, other: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Both runs see that the Lease is free, but only one of them can write it.
    with federation_lock.held(mesh.context()) as context:
        write(context)
    first, second = federation_lock.FederationLease(mesh.context()), federation_lock.FederationLease(other)
    read_clock = FakeCluster.clock

    def interrupt(cluster: FakeCluster) -> datetime:
        monkeypatch.setattr(FakeCluster, "clock", read_clock)
        second.require()
        return read_clock(cluster)

    monkeypatch.setattr(FakeCluster, "clock", interrupt)
    with pytest.raises(MeshkitError, match="has been changing federation mesh"):
        first.require()
    second.release()


def test_install_changes_nothing_if_lease_was_lost_while_helm_read_the_release(
    mesh: FakeFederation, other: Context
) -> None:
    def suspend(_: object) -> None:
        mesh.clock.advance(61)
        with federation_lock.held(other) as second:
            write(second)

    mesh.wan.helms["eks"].begins = suspend
    with (
        federation_lock.held(mesh.context()) as first,
        pytest.raises(MeshkitError, match="another run changed the federation"),
    ):
        first.helm("eks").install(
            "consul", "consul", helm_releases.get_charts_directory() / "consul", {}, "meshkit two"
        )


def test_all_apis_need_the_lease(mesh: FakeFederation, other: Context) -> None:
    with federation_lock.held(mesh.context()) as first:
        write(first)
        with federation_lock.held(plans.for_removal(other)) as second:
            for change in (
                lambda: write(second),
                lambda: second.helm("eks").uninstall("consul", "consul"),
                lambda: second.consul("eks").delete_config_entry("service-resolver", "web"),
                lambda: second.server("eks", "consul-server-0").reload(),
            ):
                with pytest.raises(MeshkitError, match="has been changing federation mesh"):
                    change()


def test_expiry_does_not_depend_on_clocks_of_machines(mesh: FakeFederation, other: Context) -> None:
    mesh.clusters["aks"].skew_s = -3600
    with federation_lock.held(mesh.context()) as first:
        write(first)
        with pytest.raises(MeshkitError, match="has been changing"), federation_lock.held(other) as second:
            write(second)


def test_next_run_on_same_machine_takes_over_lease_of_killed_run(mesh: FakeFederation) -> None:
    killed = federation_lock.FederationLease(mesh.context())
    killed.require()
    with federation_lock.held(mesh.context()) as context:
        write(context)


def test_run_goes_on_after_it_deleted_the_lease(mesh: FakeFederation) -> None:
    with federation_lock.held(mesh.context()) as context:
        write(context)
        context.kube["aks"].delete(LEASE)
        mesh.clock.advance(61)
        write(context)
    assert holder(mesh) == "no lease"


def test_write_fails_if_desired_state_changed_after_it_was_read(mesh: FakeFederation, other: Context) -> None:
    with federation_lock.held(other) as second:
        shared_state.publish(replace(second, federation=described(gateways=2)))
    with federation_lock.held(mesh.context()) as context:
        for _ in range(2):
            with pytest.raises(MeshkitError, match="another run changed the federation"):
                write(context)


def test_primary_without_connection_allows_no_write(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].faults.unreachable = True
    with federation_lock.held(mesh.context()) as context, pytest.raises(UnreachableError):
        write(context)
    with federation_lock.held(mesh.context(), with_lease=False) as context:
        write(context)


@pytest.mark.parametrize("names", [("aks", "eks"), ("eks", "aks")], ids=["same primary", "other primary"])
def test_two_first_federations_end_with_one_ca(
    world: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, names: tuple[str, str]
) -> None:
    # The second run starts after the first one has created its CA, but before it has written to a cluster.
    first = world.context()
    trust_step.create_credentials(first)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    world.federation = described(names)
    second = world.context()
    with federation_lock.held(second) as context:
        runner.run(context)
    with (
        pytest.raises(MeshkitError, match="another run changed the federation"),
        federation_lock.held(first) as context,
    ):
        trust_step.act(context)
    local = first.state.identity()
    assert local
    shared_state.refresh(first.state, local, lambda dc: world.clusters[dc.context], dict)
    assert first.state.identity() == second.state.identity()
    assert first.state.ca_certificate() == second.state.ca_certificate()
    assert first.state.secrets() == second.state.secrets()
    assert trust_step.plan(world.context(state=first.state)) == ()


def test_slower_first_run_is_told_who_holds_lease(
    world: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    # Preflight alone would report a missing state directory, and suggest destroying the other operator's federation.
    slower = world.context()
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "other"))
    with federation_lock.held(world.context()) as faster:
        trust_step.act(faster)
        with (
            pytest.raises(MeshkitError, match="has been changing federation mesh"),
            federation_lock.held(slower) as context,
        ):
            runner.run(context)
