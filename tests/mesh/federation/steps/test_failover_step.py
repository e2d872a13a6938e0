"""Test the failover settings in mesh.yaml."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from meshkit.base.model.changes import Change
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.mesh.federation import service_failover
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.probe_targets import latency


def want(mesh: FakeFederation, **services: tuple[str, ...]) -> Context:
    context = mesh.context()
    return replace(context, federation=replace(context.federation, failover=services))


def test_failover_is_written_once(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latency, "measure_latencies", lambda _: {("aks", "eks"): 0.07})
    context = want(mesh, api=(), web=("eks",))
    assert [change.what for change in service_failover.plan(context)] == [
        "failover of service api",
        "failover of service web",
    ]
    service_failover.act(context)
    assert service_failover.list_failovers(context) == (
        ServiceFailover("api", ("aks", "eks")),
        ServiceFailover("web", ("eks",)),
    )
    assert service_failover.plan(context) == ()


def test_interrupted_step_continues(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latency, "measure_latencies", lambda _: {("aks", "eks"): 0.07})
    context = want(mesh, api=())
    service_failover.act(context)
    del mesh.wan.store("aks").entries["service-resolver", "api"]
    service_failover.act(context)
    assert service_failover.list_failovers(context) == (ServiceFailover("api", ("aks", "eks")),)


def test_changed_order_is_updated_and_others_stay(mesh: FakeFederation) -> None:
    for name in ("api", "web"):
        service_failover.write(mesh.context(), ServiceFailover(name, ("eks",)))
    context = want(mesh, api=("aks", "eks"))
    assert service_failover.plan(context) == (Change("update", "failover of service api", "aks"),)
    service_failover.act(context)
    assert [each.datacenters for each in service_failover.list_failovers(context)] == [("aks", "eks"), ("eks",)]


def test_plan_works_before_the_installation(world: FakeFederation) -> None:
    assert service_failover.plan(want(world, api=())) == (Change("create", "failover of service api", "aks"),)
