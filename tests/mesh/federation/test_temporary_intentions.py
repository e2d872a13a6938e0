"""Test intentions that exist only while requests are sent."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import DEFAULT_DENY, Intention
from meshkit.mesh.federation import entry_store, temporary_intentions, user_intentions

AKS, EKS = "mesh-probe-aks", "mesh-probe-eks"
BOTH = {Intention(AKS, EKS, "allow"), Intention(EKS, AKS, "allow")}


API, RESOURCES = "through the API", "as resources"


@pytest.fixture(params=[API, RESOURCES])
def mesh(request: pytest.FixtureRequest, mesh: FakeFederation) -> FakeFederation:
    """Return a federation that stores intentions in Consul or in custom resources."""
    if request.param == RESOURCES:
        mesh.control()
    return mesh


def list_intentions(mesh: FakeFederation) -> set[Intention]:
    """Return all intentions except the default intention, which denies all requests."""
    return set(user_intentions.list_intentions(mesh.context())) - {DEFAULT_DENY}


def start_run(mesh: FakeFederation, lasts_s: float = 60.0) -> str:
    """Create the temporary intentions of a run, and return the name of their owner."""
    context = mesh.context()
    owner = temporary_intentions.create_run_owner(context, lasts_s)
    temporary_intentions.allow(context, context.federation.pairs, owner)
    return owner.name


def test_user_entries_contain_no_temporary_intentions(mesh: FakeFederation) -> None:
    consul = mesh.context().consul("aks")
    before = temporary_intentions.read_user_entries(consul)
    start_run(mesh)
    assert list_intentions(mesh) == BOTH
    assert temporary_intentions.read_user_entries(consul) == before
    found = consul.config_entries(config_entries.INTENTIONS)
    assert temporary_intentions.find_shared(found, mesh.federation.pairs) == mesh.federation.pairs


def test_remove_keeps_intentions_of_other_run(mesh: FakeFederation) -> None:
    first, second = start_run(mesh), start_run(mesh)
    temporary_intentions.remove(mesh.context(), first)
    assert list_intentions(mesh) == BOTH
    temporary_intentions.remove(mesh.context(), second)
    assert list_intentions(mesh) == set()


def test_remove_deletes_expired_intentions(mesh: FakeFederation) -> None:
    start_run(mesh, lasts_s=60.0)
    temporary_intentions.remove(mesh.context(), start_run(mesh))
    assert list_intentions(mesh) == BOTH
    mesh.clock.advance(60.0 + temporary_intentions.MARGIN_S)
    temporary_intentions.remove(mesh.context(), start_run(mesh))
    assert list_intentions(mesh) == set()


def test_intentions_of_endless_run_expire_after_a_day(mesh: FakeFederation) -> None:
    start_run(mesh, lasts_s=float("inf"))
    mesh.clock.advance(temporary_intentions.ENDLESS_S)
    temporary_intentions.remove(mesh.context(), temporary_intentions.VERIFICATION)
    assert list_intentions(mesh) == BOTH
    mesh.clock.advance(temporary_intentions.MARGIN_S)
    temporary_intentions.remove(mesh.context(), temporary_intentions.VERIFICATION)
    assert list_intentions(mesh) == set()


@pytest.mark.parametrize("action", ["allow", "deny"])
def test_remove_keeps_later_intention_of_user(mesh: FakeFederation, action: Any) -> None:
    owner = start_run(mesh)
    theirs = Intention(AKS, EKS, action)
    assert user_intentions.write(mesh.context(), theirs) is True
    temporary_intentions.remove(mesh.context(), owner)
    assert list_intentions(mesh) == {theirs}
    assert user_intentions.write(mesh.context(), theirs) is False


@pytest.mark.parametrize("action", ["allow", "deny"])
def test_allow_keeps_earlier_intention_of_user(mesh: FakeFederation, action: Any) -> None:
    theirs = Intention(AKS, EKS, action)
    user_intentions.write(mesh.context(), theirs)
    owner = start_run(mesh)
    assert list_intentions(mesh) == {theirs, Intention(EKS, AKS, "allow")}
    temporary_intentions.remove(mesh.context(), owner)
    assert list_intentions(mesh) == {theirs}


@pytest.mark.parametrize("mesh", [API], indirect=True)
@pytest.mark.parametrize("method", ["write_config_entry", "delete_config_entry"])
def test_concurrent_intention_is_kept(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    theirs = Intention("web", EKS, "deny")
    plain, waiting = getattr(FakeConsul, method), [theirs]

    def overtaken(self: FakeConsul, *args: Any, **options: Any) -> Any:
        if waiting:
            user_intentions.write(mesh.context(), waiting.pop())
        return plain(self, *args, **options)

    monkeypatch.setattr(FakeConsul, method, overtaken)
    temporary_intentions.remove(mesh.context(), start_run(mesh))
    assert waiting == []
    assert list_intentions(mesh) == {theirs}


@pytest.mark.parametrize("mesh", [API], indirect=True)
def test_allow_gives_up_after_repeated_conflicts(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    tries: list[int | None] = []

    def lost(_: FakeConsul, entry: dict[str, Any], *, cas: int | None = None) -> bool:
        del entry
        tries.append(cas)
        return False

    monkeypatch.setattr(FakeConsul, "write_config_entry", lost)
    with pytest.raises(MeshkitError, match=f"another program keeps changing the intentions to {EKS}, {AKS}"):
        start_run(mesh)
    assert tries == [0] * 2 * entry_store.ATTEMPTS


def test_other_entries_are_not_written(mesh: FakeFederation) -> None:
    user_intentions.write(mesh.context(), Intention("web", "api", "allow"))
    consul = mesh.context().consul("aks")
    before = [e for e in consul.config_entries(config_entries.INTENTIONS) if e["Name"] in ("api", "*")]
    temporary_intentions.remove(mesh.context(), start_run(mesh))
    assert list(consul.config_entries(config_entries.INTENTIONS)) == sorted(before, key=lambda e: e["Name"])


def test_pair_needs_two_datacenters(mesh: FakeFederation) -> None:
    (aks, _) = mesh.federation.datacenters
    with pytest.raises(MeshkitError, match="from a datacenter to itself"):
        temporary_intentions.allow(
            mesh.context(), [(aks, aks)], temporary_intentions.create_federate_owner(mesh.context())
        )
