"""Test mesh gateways whose address changes."""

from __future__ import annotations

import pytest

from fakes.federation import FakeFederation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.link_checks import GATEWAY_CHECKS
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.drift import list_differences
from meshkit.mesh.federation.mesh_observation import observe
from meshkit.mesh.federation.steps import datacenter_step

SERVICE = Ref("Service", "meshkit-mesh-gateway", "consul")
NEW, NAME = "198.51.100.77", "mesh.elb.eu-west-1.amazonaws.com"


def move(mesh: FakeFederation, name: str, **ingress: str) -> None:
    """Change the address of a datacenter's load balancer."""
    found = mesh.clusters[name].find(SERVICE)
    assert found
    mesh.clusters[name].put(found | {"status": {"loadBalancer": {"ingress": [ingress]}}})


def find_problems(mesh: FakeFederation) -> list[str]:
    return [r.detail for r in health_check.run(observe(mesh.context()), GATEWAY_CHECKS) if r.verdict != "pass"]


def test_address_of_secondary_changes_its_release(mesh: FakeFederation) -> None:
    move(mesh, "eks", ip=NEW)
    planned = datacenter_step.plan(mesh.context())
    said = f"the mesh gateway's address changed from 203.0.113.2 to {NEW}"
    assert [(c.datacenter, c.why) for c in planned] == [("eks", said)]
    eks = mesh.federation.datacenters[1]
    assert list_differences(mesh.context(), eks) == (f"Helm release consul: {said}",)
    assert find_problems(mesh) == [f"eks: Consul advertises 203.0.113.2:443, but the current address is {NEW}:443"]
    runner.run(mesh.context())
    assert mesh.wan.values("eks")["meshGateway"]["wanAddress"]["static"] == NEW
    assert find_problems(mesh) == []
    assert datacenter_step.plan(mesh.context()) == ()


def test_address_of_primary_changes_all_releases(mesh: FakeFederation) -> None:
    move(mesh, "aks", ip=NEW)
    planned = datacenter_step.plan(mesh.context())
    assert [(c.datacenter, c.why) for c in planned] == [
        ("aks", f"the mesh gateway's address changed from 203.0.113.1 to {NEW}"),
        ("eks", f"the primary's gateway address changed from 203.0.113.1:443 to {NEW}:443"),
    ]
    runner.run(mesh.context())
    assert mesh.wan.values("eks")["global"]["federation"]["primaryGateways"] == [f"{NEW}:443"]
    assert find_problems(mesh) == []


def test_host_name_with_new_address_needs_no_change(mesh: FakeFederation) -> None:
    mesh.names[NAME] = ("198.51.100.1",)
    move(mesh, "eks", hostname=NAME)
    runner.run(mesh.context())
    mesh.names[NAME] = ("198.51.100.2", "198.51.100.3")
    assert datacenter_step.plan(mesh.context()) == ()
    assert find_problems(mesh) == []
    assert observe(mesh.context()).datacenters[1].gateway.resolved == ("198.51.100.2", "198.51.100.3")


def test_unresolvable_host_name_is_reported(mesh: FakeFederation) -> None:
    mesh.names[NAME] = ("198.51.100.1",)
    move(mesh, "eks", hostname=NAME)
    runner.run(mesh.context())
    del mesh.names[NAME]
    assert find_problems(mesh) == [f"eks: can't resolve {NAME} on this machine"]


@pytest.mark.parametrize("name", ["aks", "eks"])
def test_run_waits_for_lost_address(mesh: FakeFederation, name: str) -> None:
    found = mesh.clusters[name].find(SERVICE)
    assert found
    mesh.clusters[name].put(found | {"status": {"loadBalancer": {}}})
    mesh.clusters[name].load_balancers.ip, mesh.clusters[name].load_balancers.polls = NEW, 4
    runner.run(mesh.context())
    assert mesh.wan.values(name)["meshGateway"]["wanAddress"]["static"] == NEW
    assert find_problems(mesh) == []
