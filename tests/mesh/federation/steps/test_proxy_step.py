"""Test the step that installs probes and waits for all workloads."""

from __future__ import annotations

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import DeadlineError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.install import mesh_workloads
from meshkit.mesh.federation.steps import datacenter_step, gateway_step, proxy_step, settings_step, trust_step


@pytest.fixture
def world() -> FakeFederation:
    """Return two clusters with Consul and its settings, but without probes."""
    made = FakeFederation()
    for step in (trust_step, gateway_step, datacenter_step, settings_step):
        step.act(made.context())
    return made


def test_act_returns_when_all_workloads_are_ready(world: FakeFederation) -> None:
    assert [c.what for c in proxy_step.plan(world.context())] == ["Helm release mesh-probe"] * 2
    proxy_step.act(world.context())
    assert proxy_step.plan(world.context()) == ()
    for cluster in world.clusters.values():
        for workload in mesh_workloads.get_workloads(world.context()):
            found = cluster.find(Ref(workload.kind, workload.name, "consul"))
            assert found
            assert found["status"]["readyReplicas"] == 1


def test_new_datacenter_changes_all_probes(mesh: FakeFederation) -> None:
    # The mesh probe of each datacenter has a port for every other datacenter.
    mesh.add_cluster("gke")
    mesh.grow(("aks", "eks", "gke"))
    assert [(c.action, c.datacenter) for c in proxy_step.plan(mesh.context())] == [
        ("update", "aks"),
        ("update", "eks"),
        ("create", "gke"),
    ]


def test_probe_restarts_only_where_catalog_lacks_it(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(FakeConsul, "services", lambda *_: {"mesh-probe-aks": []})
    assert [(c.what, c.datacenter) for c in proxy_step.plan(mesh.context())] == [("mesh probe pod", "eks")]
    proxy_step.act(mesh.context())
    for name, cluster in mesh.clusters.items():
        probe = cluster.find(Ref("Deployment", "mesh-probe", "consul"))
        assert ("registration at" in str(probe)) == (name == "eks")


def test_unready_probe_is_described(world: FakeFederation) -> None:
    world.clusters["eks"].remove(Ref("Secret", "meshkit-probe-token", "consul"))
    with pytest.raises(DeadlineError, match=r"^eks: timed out after 60 s: 0 of 1 mesh probes ready$") as raised:
        proxy_step.act(world.context())
    assert raised.value.detail.startswith("pod mesh-probe-")


def test_plan_lists_unready_workloads(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(Ref("Deployment", "consul-mesh-gateway", "consul"))
    (change,) = proxy_step.plan(mesh.context())
    assert (change.action, change.what, change.datacenter) == ("await", "mesh gateway", "eks")
    assert change.why == "mesh gateways not created yet"
