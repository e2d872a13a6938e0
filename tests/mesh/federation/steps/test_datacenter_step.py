"""Test the step that installs Consul."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.kube import Rollout
from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError
from meshkit.base.events import Progress
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.steps import datacenter_step, gateway_step, trust_step


@pytest.fixture
def world() -> FakeFederation:
    """Return two clusters in which everything except Consul is installed."""
    made = FakeFederation()
    trust_step.act(made.context())
    gateway_step.act(made.context())
    return made


def list_installs(world: FakeFederation) -> dict[str, list[str]]:
    """Return the releases that were installed in each cluster, in order."""
    return {name: helm.installs for name, helm in world.wan.helms.items()}


def test_act_installs_missing_releases_once(world: FakeFederation) -> None:
    datacenter_step.act(world.context())
    assert list_installs(world) == {"aks": ["consul"], "eks": ["consul"]}
    assert datacenter_step.plan(world.context()) == ()
    datacenter_step.act(world.context())
    assert list_installs(world) == {"aks": ["consul"], "eks": ["consul"]}
    assert Progress("datacenters", "installing Helm release consul", "eks") in world.events


def test_plan_of_new_federation_lists_releases() -> None:
    untouched = FakeFederation()
    found = [(c.action, c.what, c.datacenter) for c in datacenter_step.plan(untouched.context())]
    assert found == [("create", "Helm release consul", "aks"), ("create", "Helm release consul", "eks")]


@pytest.mark.parametrize(
    ("options", "again"),
    [
        pytest.param({"servers": 3}, {"aks": ["consul"], "eks": []}, id="more servers"),
        pytest.param({"gateways": 2}, {"aks": ["consul"], "eks": []}, id="more gateways"),
        pytest.param({"values": {"server": {"logLevel": "debug"}}}, {"aks": ["consul"], "eks": []}, id="a Helm value"),
        pytest.param({}, {"aks": [], "eks": []}, id="nothing"),
    ],
)
def test_act_upgrades_only_changed_datacenter(
    world: FakeFederation, options: dict[str, Any], again: dict[str, list[str]]
) -> None:
    datacenter_step.act(world.context())
    for helm in world.wan.helms.values():
        helm.installs.clear()
    aks, eks = world.federation.datacenters
    world.federation = replace(world.federation, datacenters=(replace(aks, **options), eks))
    datacenter_step.act(world.context())
    assert list_installs(world) == again


@pytest.mark.parametrize("status", ["failed", "pending-install", "pending-upgrade"])
def test_act_installs_unfinished_release_again(world: FakeFederation, status: str) -> None:
    datacenter_step.act(world.context())
    world.wan.helms["aks"].leave("consul", "consul", status)
    assert [c.why for c in datacenter_step.plan(world.context())] == [f"the release has the status {status}"]
    datacenter_step.act(world.context())
    assert datacenter_step.plan(world.context()) == ()


def test_helm_error_in_one_cluster_does_not_stop_others(world: FakeFederation) -> None:
    world.wan.helms["eks"].fails_with = "execution error at consul/templates/x.yaml"
    with pytest.raises(MeshkitError, match=r"eks: helm: execution error at consul/templates/x\.yaml"):
        datacenter_step.act(world.context())
    assert world.wan.helms["aks"].release("consul", "consul")
    assert world.wan.helms["aks"].installs == ["consul"]


def test_helm_errors_of_all_clusters_are_reported(world: FakeFederation) -> None:
    for helm in world.wan.helms.values():
        helm.fails_with = "boom"
    with pytest.raises(CombinedError, match="2 of 2 datacenters failed") as raised:
        datacenter_step.act(world.context())
    assert [error.message for error in raised.value.errors] == ["aks: helm: boom", "eks: helm: boom"]


def test_missing_gateway_address_is_an_error(world: FakeFederation) -> None:
    world.clusters["eks"].remove(Ref("Service", "meshkit-mesh-gateway", "consul"))
    with pytest.raises(MeshkitError, match="the mesh gateway has no address"):
        datacenter_step.act(world.context())
    assert list_installs(world) == {"aks": [], "eks": []}


def test_unreachable_cluster_is_an_error(world: FakeFederation) -> None:
    world.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError, match="eks: can't connect to the API server"):
        datacenter_step.act(world.context())


def change_values(mesh: FakeFederation) -> None:
    """Change a Helm value of all datacenters."""
    changed = (replace(dc, values={"server": {"logLevel": "debug"}}) for dc in mesh.federation.datacenters)
    mesh.federation = replace(mesh.federation, datacenters=tuple(changed))


def test_working_datacenters_are_updated_one_after_the_other(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After each datacenter, meshkit checks the mesh.

    If the primary is unhealthy, meshkit doesn't change the secondary.
    """
    change_values(mesh)
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
    with pytest.raises(MeshkitError, match="timed out"):
        datacenter_step.act(mesh.context())
    assert list_installs(mesh) == {"aks": ["consul", "mesh-probe", "consul"], "eks": ["consul", "mesh-probe"]}


def test_mesh_is_verified_if_primary_is_not_first() -> None:
    # The order of the datacenters determines the ports of the mesh probes, even if the primary is not the first.
    mesh = FakeFederation()
    aks, eks = mesh.federation.datacenters
    mesh.federation = replace(mesh.federation, datacenters=(replace(aks, primary=False), replace(eks, primary=True)))
    runner.run(mesh.context())
    change_values(mesh)
    datacenter_step.act(mesh.context())
    assert datacenter_step.plan(mesh.context()) == ()


def test_mesh_is_verified_after_datacenter_left() -> None:
    """The probes still use the ports of the old federation, which change for all datacenters after the removed one."""
    mesh = FakeFederation(("aks", "eks", "gke"))
    runner.run(mesh.context())
    first, _, last = mesh.federation.datacenters
    mesh.federation = replace(mesh.federation, datacenters=(first, last))
    change_values(mesh)
    datacenter_step.act(mesh.context())
    assert datacenter_step.plan(mesh.context()) == ()


def test_others_change_only_after_canary_was_verified(monkeypatch: pytest.MonkeyPatch) -> None:
    # A later run repeats the verification, even if the canary is up to date or not ready.
    mesh = FakeFederation(("aks", "eks", "gke"))
    runner.run(mesh.context())
    change_values(mesh)
    context = replace(mesh.context(), canary="gke")
    gke, gateway = mesh.clusters["gke"], ("Deployment", "consul", "consul-mesh-gateway")
    with monkeypatch.context() as patch:
        patch.setattr(gke, "answer", lambda *_: (503, ""))
        for _ in range(2):
            with pytest.raises(MeshkitError, match="timed out"):
                datacenter_step.act(context)
    gke.rollouts[gateway] = Rollout(waits_for=lambda: "Pending")
    with pytest.raises(MeshkitError, match="gke: timed out"):
        datacenter_step.act(context)
    assert [installs.count("consul") for installs in list_installs(mesh).values()] == [1, 1, 2]
    gke.rollouts.clear()
    datacenter_step.act(context)
    assert [installs.count("consul") for installs in list_installs(mesh).values()] == [2, 2, 2]


def test_unhealthy_mesh_can_be_repaired(mesh: FakeFederation) -> None:
    # A repair can require changes in several datacenters, so meshkit doesn't wait for a healthy mesh in between.
    change_values(mesh)
    mesh.wan.cut("aks", "eks")
    datacenter_step.act(mesh.context())
    assert [installs.count("consul") for installs in list_installs(mesh).values()] == [2, 2]


def test_primary_can_be_repaired_with_canary(mesh: FakeFederation) -> None:
    """Without the primary, no datacenter can pass the verification."""
    change_values(mesh)
    mesh.clusters["aks"].rollouts["StatefulSet", "consul", "consul-server"] = Rollout(waits_for=lambda: "Pending")
    datacenter_step.act(replace(mesh.context(), canary="eks"))
    assert [installs.count("consul") for installs in list_installs(mesh).values()] == [2, 2]


def test_incomplete_installation_can_be_changed_with_canary(mesh: FakeFederation) -> None:
    """An earlier run may have ended before it installed the mesh probes, which the verification needs."""
    change_values(mesh)
    mesh.clusters["aks"].remove(Ref("Deployment", "mesh-probe", "consul"))
    datacenter_step.act(replace(mesh.context(), canary="eks"))
    assert datacenter_step.plan(mesh.context()) == ()


def test_deleted_monitor_upgrades_its_release(mesh, monkeypatch):
    monitor = {"apiVersion": "monitoring.coreos.com/v1", "kind": "PodMonitor", "metadata": {"name": "mesh-keeper"}}
    helm = mesh.wan.helms["eks"]
    monkeypatch.setattr(helm, "template", lambda name, *_: [monitor] if name == "mesh-probe" else [])
    helm.installs.clear()
    (change,) = datacenter_step.plan(mesh.context())
    assert change.what == "podmonitors.v1.monitoring.coreos.com/mesh-keeper"
    datacenter_step.act(mesh.context())
    assert helm.installs == ["mesh-probe"]
