"""Test that new and restarted servers don't wait for Consul's timers."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import DeadlineError, UnreachableError
from meshkit.clusters.backends.client_protocols import Member, Ref, Reply
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.install import consul_timers
from meshkit.mesh.federation.rotation import token_rotation
from meshkit.mesh.federation.steps import (
    datacenter_step,
    gateway_step,
    proxy_step,
    settings_step,
    trust_step,
    verify_step,
)

MEMBERS = b"\x0a\0\0\0\x03abc"


@pytest.fixture
def three() -> FakeFederation:
    made = FakeFederation(("aks", "eks", "gke"))
    runner.run(made.context())
    for cluster in made.clusters.values():
        cluster.loopback.replies["consul-server-0"] = Reply(MEMBERS, ended=True, took_s=0)
    return made


def hide_from(name: str, world: FakeFederation, monkeypatch: pytest.MonkeyPatch, *hidden: str) -> list[bytes]:
    """Hide datacenters from one until it receives a list. Return the messages that it receives."""
    read, received = FakeConsul.wan_members, world.clusters[name].loopback.sent

    def read_some(consul: FakeConsul) -> Sequence[Member]:
        is_complete = consul._datacenter != name or MEMBERS in received
        return [member for member in read(consul) if is_complete or member.datacenter not in hidden]

    monkeypatch.setattr(FakeConsul, "wan_members", read_some)
    return received


@pytest.mark.parametrize("step", [proxy_step.TASK, verify_step.TASK])
def test_only_server_that_lacks_member_gets_list(
    three: FakeFederation, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    received = hide_from("eks", three, monkeypatch, "gke")
    next(each for each in runner.STEPS if each.name == step).act(three.context())
    assert received == [MEMBERS]
    assert three.clusters["gke"].loopback.sent == []


def test_server_that_has_not_joined_gets_no_list(three: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    received = hide_from("eks", three, monkeypatch, "aks", "gke")
    consul_timers.share_members(three.context(), three.federation.secondaries[0])
    assert received == []


def test_restarted_primary_gets_list_of_secondary(three: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    received = hide_from("aks", three, monkeypatch, "eks", "gke")
    next(each for each in token_rotation.STEPS if each.name == "restart").act(three.context())
    assert received == [MEMBERS]


def test_primary_gets_no_list_of_secondary_that_has_not_joined(
    three: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_from("eks", three, monkeypatch, "aks", "gke")
    received = hide_from("aks", three, monkeypatch, "eks")
    consul_timers.share_members(three.context(), three.federation.primary)
    assert received == []


@pytest.mark.parametrize("data", [b"", MEMBERS[:-1], b"HTTP/1.1 400"])
def test_invalid_list_is_ignored(three: FakeFederation, monkeypatch: pytest.MonkeyPatch, data: bytes) -> None:
    received = hide_from("eks", three, monkeypatch, "gke")
    three.clusters["aks"].loopback.replies["consul-server-0"] = Reply(data, ended=True, took_s=0)
    consul_timers.share_members(three.context(), three.federation.secondaries[0])
    assert received == []


@pytest.mark.parametrize(("servers", "has_ca", "expected"), [(3, False, ["eks"]), (3, True, []), (1, False, [])])
def test_leader_without_ca_is_replaced_once_after_it_reaches_primary(
    monkeypatch: pytest.MonkeyPatch, *, servers: int, has_ca: bool, expected: list[str]
) -> None:
    world, replaced = FakeFederation(servers=servers), []
    for step in (trust_step, gateway_step, datacenter_step, settings_step, proxy_step):
        step.act(world.context())
    monkeypatch.setattr(FakeConsul, "has_mesh_ca", lambda _: has_ca)
    monkeypatch.setattr(FakeConsul, "transfer_leadership", lambda consul: replaced.append(consul._datacenter))
    prompt = consul_timers.create_ca_prompt(world.context(), world.federation.secondaries[0])

    def fail(*_: object) -> None:
        raise UnreachableError("No path to datacenter")

    with monkeypatch.context() as outage:
        outage.setattr(FakeConsul, "services", fail)
        prompt()
    assert replaced == []
    prompt()
    prompt()
    assert replaced == expected


def test_tokens_wait_only_for_secondaries_that_can_have_data() -> None:
    world = FakeFederation()
    first, later = world.context(), world.context()
    for step in (trust_step, gateway_step):
        step.act(first)
    world.clusters["eks"].remove(Ref("Secret", "meshkit-gossip", "consul"))  # the servers can't start
    for context in (first, later):
        datacenter_step.act(context)

    with pytest.raises(DeadlineError, match=r"^eks: "):
        settings_step.act(later)
    settings_step.act(first)
    assert settings_step.plan(first) == ()
