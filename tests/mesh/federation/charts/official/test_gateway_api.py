"""Test the official chart in clusters that already have CRDs of the Gateway API."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from fakes.controller import HELM
from fakes.definitions import definition
from fakes.federation import FakeFederation, officially
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import merge_values
from meshkit.mesh.federation.charts.official import gateway_api
from meshkit.mesh.federation.charts.official.custom_resources import GATEWAY_GROUP
from meshkit.mesh.federation.charts.official.gateway_api import KINDS
from meshkit.mesh.federation.desired import default_settings, federation_lookup, settings_merge
from meshkit.mesh.federation.preflight import chart_checks

OLD, NEW = "1.9.11", "2.0.3"
STANDARD = dict.fromkeys(("gatewayclasses", "gateways", "httproutes", "referencegrants"), ("v1", "v1beta1"))
EXPERIMENTAL = STANDARD | {"tcproutes": ("v1alpha2",)}
LATEST = STANDARD | {"tcproutes": ("v1",)}
"""The served versions of Gateway API 1.2 standard, 1.2 experimental and 1.6 standard."""


def old_values(*, tcp: bool) -> dict[str, Any]:
    return {"connectInject": {"apiGateway": {"manageExternalCRDs": False, "manageNonStandardCRDs": tcp}}}


def new_values(*, tcp: bool) -> dict[str, Any]:
    return {"global": {"installK8sNetworkingCRDs": False, "crds": {"enableTcpRoute": tcp}}}


def create_crd(plural: str, served: tuple[str, ...] = ("v1alpha2",), **metadata: Any) -> dict[str, Any]:
    made = definition(plural.title(), plural, **metadata)
    made["metadata"]["name"] = f"{plural}.{GATEWAY_GROUP}"
    versions = [{"name": name, "served": name in served} for name in ("v1", "v1beta1", "v1alpha2")]
    made["spec"] |= {"group": GATEWAY_GROUP, "versions": versions}
    return made


def prepare(world: FakeFederation, version: str, crds: dict[str, tuple[str, ...]], **fields: Any) -> None:
    aks, eks = officially(world.federation).datacenters
    datacenters = (replace(aks, **fields), eks)
    world.federation = replace(officially(world.federation), chart_version=version, datacenters=datacenters)
    world.clusters["aks"].groups.add(GATEWAY_GROUP)
    for plural, served in crds.items():
        world.clusters["aks"].put(create_crd(plural, served))


def resolve(world: FakeFederation) -> Any:
    """Choose the defaults, and return the primary's values."""
    world.federation = default_settings.resolve_defaults(world.context()).federation
    return world.federation.primary.values


def find_problems(world: FakeFederation) -> list[MeshkitError]:
    return list(chart_checks.find_problems(world.context(), render=False))


@pytest.mark.parametrize(
    ("version", "crds", "wanted"),
    [
        (OLD, {}, {}),
        (OLD, STANDARD, old_values(tcp=True)),
        (OLD, EXPERIMENTAL, old_values(tcp=False)),
        (NEW, {"grpcroutes": ("v1",)}, {}),
        (NEW, STANDARD, new_values(tcp=False)),
        (NEW, EXPERIMENTAL, new_values(tcp=True)),
        (NEW, LATEST, new_values(tcp=False)),
    ],
)
def test_values_exclude_existing_crds(world: FakeFederation, version: str, crds: Any, wanted: Any) -> None:
    prepare(world, version, crds)
    assert resolve(world) == wanted
    assert world.federation.datacenters[1].values == {}
    assert find_problems(world) == []
    assert resolve(world) == wanted


@pytest.mark.parametrize(
    ("version", "crds", "missing", "hint"),
    [
        (OLD, LATEST, "tcproutes v1alpha2", "use a chart that needs no TCPRoutes: --chart-version 2.1.0"),
        (NEW, STANDARD | {"gateways": ("v1beta1",)}, "gateways v1", "install the standard CRDs"),
    ],
)
def test_unserved_version_is_a_problem(world: FakeFederation, version: str, crds: Any, missing: str, hint: str) -> None:
    prepare(world, version, crds)
    resolve(world)
    (error,) = find_problems(world)
    assert error.message.endswith(f"the cluster doesn't serve: {missing}")
    assert error.hint.startswith(hint)


@pytest.mark.parametrize(
    ("version", "values"),
    [
        (OLD, {"connectInject": {"apiGateway": {"manageExternalCRDs": True}}}),
        (OLD, old_values(tcp=False)),
        (NEW, {"global": {"installK8sNetworkingCRDs": True}}),
        (NEW, new_values(tcp=True)),
    ],
)
def test_users_values_stay_and_hint_corrects_them(world: FakeFederation, version: str, values: Any) -> None:
    prepare(world, version, STANDARD, values=values)
    resolved = resolve(world)
    assert merge_values(resolved, values) == resolved
    (error,) = find_problems(world)
    prepare(world, version, STANDARD, values=merge_values(resolved, json.loads(error.hint.partition("yaml: ")[2])))
    assert find_problems(world) == []


@pytest.mark.parametrize("metadata", [{"annotations": HELM}, {"labels": {"app": "consul", "release": "consul"}}])
def test_own_crds_stay_in_release(world: FakeFederation, metadata: dict[str, Any]) -> None:
    prepare(world, OLD, {})
    world.federation = replace(world.federation, gitops="labels" in metadata)
    for plural in KINDS:
        world.clusters["aks"].put(create_crd(plural, **metadata))
    assert resolve(world) == {}
    assert find_problems(world) == []


def test_new_chart_version_doesnt_delete_own_crd(world: FakeFederation) -> None:
    prepare(world, NEW, STANDARD, values=old_values(tcp=True))
    world.clusters["aks"].put(create_crd("tcproutes", annotations=HELM))
    assert resolve(world) == old_values(tcp=True)
    (error,) = find_problems(world)
    assert f"annotate crd tcproutes.{GATEWAY_GROUP} helm.sh/resource-policy=keep" in error.hint


def test_openshift_needs_no_tcp_routes(world: FakeFederation) -> None:
    values = {"global": {"openshift": {"isOcpGreaterthan4_18": True}}}
    prepare(world, NEW, STANDARD, platform="openshift", load_balancer="any", values=values)
    assert resolve(world) == values
    assert find_problems(world) == []


def test_file_without_values_keeps_choice(world: FakeFederation) -> None:
    prepare(world, OLD, STANDARD)
    from_file = world.federation
    resolve(world)
    assert (
        list(
            federation_lookup.describe_differences(
                world.federation, settings_merge.resolve(from_file, world.federation, None)
            )
        )
        == []
    )


@pytest.mark.parametrize("answer", ["ValidatingAdmissionPolicy 'standard-channel' denied request", "timeout"])
def test_only_denied_crd_is_a_problem(world: FakeFederation, answer: str) -> None:
    def refuse(_: object) -> None:
        raise MeshkitError(answer)

    prepare(world, OLD, STANDARD)
    world.clusters["aks"].validators.append(refuse)
    arguments = (world.clusters["aks"], world.federation, world.federation.primary, [create_crd("tcproutes")])
    if answer == "timeout":
        assert gateway_api.require_admission(*arguments) is None
        return
    with pytest.raises(MeshkitError, match="refuses the CRD tcproutes") as raised:
        gateway_api.require_admission(*arguments)
    assert (raised.value.detail, "--chart-version 2.1.0" in raised.value.hint) == (answer, True)
