"""Test that an internal gateway never gets a public load balancer, and that meshkit notices if it has one."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.kube import LoadBalancers
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.federation_checks import FEDERATION_CHECKS
from meshkit.mesh.federation import gitops_rendering, runner
from meshkit.mesh.federation.mesh_observation import observe
from meshkit.mesh.federation.steps import verify_step

SERVICE = Ref("Service", "meshkit-mesh-gateway", "consul")
AWS = "service.beta.kubernetes.io/aws-load-balancer"
AZURE = "service.beta.kubernetes.io/azure-load-balancer-internal"
GCP = "networking.gke.io/load-balancer-type"
GIVEN = {"aks": "10.0.0.1", "eks": "10.0.0.2"}
NLB, PUBLIC = "a1b2.elb.eu-west-1.amazonaws.com", "52.0.0.1"


def make_internal(world: FakeFederation, balancer: str, annotations: dict[str, str] | None = None) -> None:
    aks, eks = world.federation.datacenters
    eks = replace(eks, gateway_internal=True, load_balancer=balancer, gateway_annotations=annotations or {})
    world.federation = replace(world.federation, datacenters=(aks, eks))


def get_service(world: FakeFederation) -> Manifest:
    found = world.clusters["eks"].find(SERVICE)
    assert found
    return found


def render_annotations(world: FakeFederation, given: dict[str, str]) -> dict[str, str]:
    objects = gitops_rendering.render_datacenters(world.context(), given)[1].objects
    (service,) = (manifest for manifest in objects if manifest["metadata"]["name"] == SERVICE.name)
    return dict(service["metadata"]["annotations"])


@pytest.mark.parametrize("balancer", ["aws-controller", "aws-cloud-provider"])
def test_aws_gets_annotations_of_both_controllers(world: FakeFederation, balancer: str) -> None:
    make_internal(world, balancer)
    assert render_annotations(world, GIVEN).items() >= {(f"{AWS}-scheme", "internal"), (f"{AWS}-internal", "true")}


def test_unknown_controller_gets_annotations_of_all_clouds(world: FakeFederation) -> None:
    # OpenShift on AWS, whose built-in provider doesn't read the scheme.
    make_internal(world, "any", {f"{AWS}-scheme": "internal"})
    runner.run(world.context())
    wanted = {(f"{AWS}-internal", "true"), (AZURE, "true"), (GCP, "Internal")}
    assert get_service(world)["metadata"]["annotations"].items() >= wanted


@pytest.mark.parametrize(
    ("balancer", "annotations", "message"),
    [
        ("any", {}, "can't create internal"),
        ("servicelb", {}, "can't create internal"),
        pytest.param("", {}, "can't create internal", id="kind, or an unreachable cluster"),
        ("any", {"team": "shop"}, "can't create internal"),
        ("any", {"metallb.io/loadBalancerIPs": PUBLIC}, "can't create internal"),
        ("any", {"metallb.io/address-pool": "inside", AZURE: "false"}, "would make the internal gateway public"),
        ("aws-controller", {f"{AWS}-scheme": "internet-facing"}, "would make the internal gateway public"),
        ("aws-auto-mode", {f"{AWS}-scheme": "internet-facing"}, "would make the internal gateway public"),
        ("aws-cloud-provider", {f"{AWS}-internal": ""}, "would make the internal gateway public"),
        ("azure", {AZURE: "True"}, "would make the internal gateway public"),
        ("gcp", {GCP: "External"}, "would make the internal gateway public"),
    ],
)
def test_uncertain_service_is_neither_created_nor_rendered(
    world: FakeFederation, balancer: str, annotations: dict[str, str], message: str
) -> None:
    make_internal(world, balancer, annotations)
    before = {name: cluster.everything() for name, cluster in world.clusters.items()}
    with pytest.raises(MeshkitError, match=f"^eks: .*{message}"):
        runner.run(world.context())
    assert {name: cluster.everything() for name, cluster in world.clusters.items()} == before
    with pytest.raises(MeshkitError, match=f"^eks: .*{message}"):
        render_annotations(world, GIVEN)


@pytest.mark.parametrize(
    ("balancer", "annotations"),
    [
        ("any", {"metallb.io/address-pool": "inside"}),
        ("servicelb", {"kube-vip.io/loadbalancerIPs": "192.168.1.9"}),
        ("gcp", {"networking.gke.io/internal-load-balancer-allow-global-access": "false"}),
        pytest.param("azure", {f"{AWS}-scheme": "internet-facing"}, id="annotation for another datacenter"),
    ],
)
def test_harmless_annotations_are_accepted(world: FakeFederation, balancer: str, annotations: dict[str, str]) -> None:
    make_internal(world, balancer, annotations)
    assert render_annotations(world, GIVEN).items() >= annotations.items()


def test_existing_internal_service_of_unknown_controller_stays(mesh: FakeFederation) -> None:
    service = get_service(mesh)
    service["metadata"]["annotations"] = {"meshkit.dev/gateway": '{"internal": true}'}
    mesh.clusters["eks"].put(service)
    make_internal(mesh, "any", {"example.com/pool": "inside"})
    runner.run(mesh.context())
    assert get_service(mesh)["metadata"]["uid"] == service["metadata"]["uid"]


def test_rendered_service_is_internal_although_existing_one_is_public(mesh: FakeFederation) -> None:
    make_internal(mesh, "gcp")
    assert render_annotations(mesh, {}) == render_annotations(mesh, GIVEN)
    assert render_annotations(mesh, {})[GCP] == "Internal"


def test_removed_annotation_is_restored(mesh: FakeFederation) -> None:
    make_internal(mesh, "azure")
    runner.run(mesh.context())
    service = get_service(mesh)
    del service["metadata"]["annotations"][AZURE]
    mesh.clusters["eks"].put(service)
    runner.run(mesh.context())
    assert get_service(mesh)["metadata"]["annotations"][AZURE] == "true"


@pytest.mark.parametrize("balancers", [LoadBalancers(PUBLIC), LoadBalancers("", hostname=NLB)], ids=["IP", "name"])
def test_federate_stops_at_public_address_until_service_is_deleted(
    world: FakeFederation, balancers: LoadBalancers
) -> None:
    make_internal(world, "aws-cloud-provider")
    eks = world.clusters["eks"]
    eks.load_balancers, world.names[NLB] = balancers, [PUBLIC]
    for _ in range(2):
        with pytest.raises(MeshkitError, match=f"eks: .* has the public address {PUBLIC}") as raised:
            runner.run(world.context())
        assert eks.every("Pod") == []
    assert raised.value.hint.endswith("kubectl --context eks -n consul delete service meshkit-mesh-gateway")
    eks.delete(SERVICE)
    eks.load_balancers = LoadBalancers("10.1.0.4")
    runner.run(world.context())


@pytest.mark.parametrize(
    ("ingress", "resolved", "detail"),
    [
        ([{"ip": PUBLIC}], [], PUBLIC),
        ([{"ip": "10.1.0.4"}, {"ip": PUBLIC}], [], PUBLIC),
        ([{"hostname": NLB}], ["10.1.0.4", PUBLIC], f"{PUBLIC} ({NLB})"),
        ([{"hostname": NLB}], ["10.1.0.4", "2a05:d018::1"], ""),
        ([{"ip": "100.64.0.4"}], [], ""),
    ],
)
def test_check_fails_for_public_address(
    mesh: FakeFederation, ingress: list[Any], resolved: list[str], detail: str
) -> None:
    def run() -> tuple[str, str]:
        (result,) = (
            r for r in health_check.run(observe(mesh.context()), FEDERATION_CHECKS) if r.code == "gateway_public"
        )
        return result.verdict, result.detail.rpartition("public address ")[2]

    mesh.clusters["eks"].put(get_service(mesh) | {"status": {"loadBalancer": {"ingress": ingress}}})
    mesh.names[NLB] = resolved
    assert run() == ("pass", "")
    make_internal(mesh, "azure")
    assert run() == ("fail" if detail else "pass", detail)
    assert "public" not in verify_step.find_failed_check(mesh.context())
