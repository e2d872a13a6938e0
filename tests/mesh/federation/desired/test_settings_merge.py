"""Test merging the user's settings with an existing federation."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from meshkit.base.errors import UsageError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.federation.desired import federation_lookup, settings_merge

AKS = Datacenter("aks", "aks", primary=True, servers=3, values={"server": {"logLevel": "debug"}})
EKS = Datacenter("eks", "eks", gateways=2, gateway_port=8443)
KNOWN = Federation("mesh", (AKS, EKS), "hashicorp", "/srv/consul.tgz", "1.9.11", image_registry="r.example")


def named(*clusters: str, primary: str = "", **options: Any) -> Federation:
    """Return the federation that the command line creates from clusters and options."""
    first = primary or clusters[0].partition("=")[0]
    pairs = [(cluster.partition("=")[0], cluster.rpartition("=")[2]) for cluster in clusters]
    datacenters = (Datacenter(name, context, primary=name == first, **options) for name, context in pairs)
    return Federation("mesh", tuple(datacenters), chart="")


@pytest.mark.parametrize(
    ("federation", "given", "expected"),
    [
        pytest.param(named("aks", "eks"), {}, KNOWN, id="naming the same again changes nothing"),
        pytest.param(named("eks", "aks"), {}, KNOWN, id="another order of names changes nothing"),
        pytest.param(
            named("eks", "aks"), {"primary": "aks"}, KNOWN, id="naming the primary that it is changes nothing"
        ),
        pytest.param(
            named("aks", "eks", servers=5),
            {"servers": 5},
            replace(KNOWN, datacenters=(replace(AKS, servers=5), replace(EKS, servers=5))),
            id="an option that is named is set in every datacenter that is named",
        ),
        pytest.param(
            named("aks", "gcp"),
            {},
            replace(KNOWN, datacenters=(AKS, EKS, Datacenter("gcp", "gcp"))),
            id="a newcomer joins, and a datacenter that is not named is carried over",
        ),
        pytest.param(
            named("gcp", "aks"),
            {},
            replace(KNOWN, datacenters=(AKS, EKS, Datacenter("gcp", "gcp"))),
            id="a newcomer that is named first does not become primary",
        ),
        pytest.param(
            named("gcp", "azure", servers=3),
            {"servers": 3},
            replace(
                KNOWN,
                datacenters=(AKS, EKS, Datacenter("gcp", "gcp", servers=3), Datacenter("azure", "azure", servers=3)),
            ),
            id="newcomers alone may be named, with options of their own",
        ),
        pytest.param(
            named("aks=azure-admin", "eks"),
            {},
            replace(KNOWN, datacenters=(replace(AKS, context="azure-admin"), EKS)),
            id="a datacenter may be reached by another context",
        ),
        pytest.param(
            replace(named("aks", "eks"), chart="hashicorp", chart_path="/srv/new.tgz", chart_version="2.0.3"),
            {"chart": "/srv/new.tgz"},
            replace(KNOWN, chart_path="/srv/new.tgz", chart_version="2.0.3"),
            id="a chart that is named replaces the one before, and the registry stays",
        ),
        pytest.param(
            replace(named("aks", "eks"), chart="hashicorp", chart_repo="oci://r.example/charts"),
            {"chart_repo": "oci://r.example/charts"},
            replace(KNOWN, chart_path="", chart_repo="oci://r.example/charts"),
            id="a repository takes the place of a path, in the same version",
        ),
        pytest.param(
            replace(named("aks", "eks"), image_registry="other.example"),
            {"image_registry": "other.example"},
            replace(KNOWN, image_registry="other.example"),
            id="a registry alone may be named",
        ),
    ],
)
def test_options_change_only_given_settings(
    federation: Federation, given: dict[str, Any], expected: Federation
) -> None:
    assert settings_merge.resolve(federation, KNOWN, given) == expected


def test_new_federation_has_named_settings() -> None:
    assert settings_merge.resolve(named("aks", "eks"), None, {"servers": 3}) == named("aks", "eks")


def test_file_replaces_all_settings_of_its_datacenters() -> None:
    plain = named("aks", "eks", servers=3)
    assert settings_merge.resolve(plain, KNOWN, None).datacenters == plain.datacenters


def test_facts_about_cluster_stay() -> None:
    settled = {"api_server": "https://k8s.eks.example", "platform": "eks", "load_balancer": "nlb"}
    known = replace(KNOWN, datacenters=(AKS, replace(EKS, **settled)))
    named_now = named("aks", "eks", servers=3)
    found = settings_merge.resolve(named_now, known, None)
    assert found.datacenters == (named_now.datacenters[0], replace(named_now.datacenters[1], **settled))


def test_new_repository_keeps_chart_version() -> None:
    known = replace(KNOWN, chart_path="", chart_version="1.9.9")
    named_now = replace(named("aks"), chart="hashicorp", chart_repo="https://charts.example")
    found = settings_merge.resolve(named_now, known, {"chart_repo": "https://charts.example"})
    assert (found.chart_version, found.chart_repo) == ("1.9.9", "https://charts.example")


def test_unnamed_datacenter_stays() -> None:
    found = settings_merge.resolve(named("aks", "gcp", servers=3), KNOWN, None)
    assert [dc.name for dc in found.datacenters] == ["aks", "eks", "gcp"]
    assert found.datacenters[1] == EKS
    assert settings_merge.find_unnamed(named("aks", "gcp"), KNOWN) == (EKS,)


def test_new_datacenter_uses_namespace_of_federation() -> None:
    known = replace(KNOWN, datacenters=tuple(replace(dc, namespace="mesh") for dc in KNOWN.datacenters))
    assert settings_merge.resolve(named("aks", "gcp"), known, {}).datacenters[-1].namespace == "mesh"


@pytest.mark.parametrize(
    ("federation", "given", "line"),
    [
        pytest.param(
            named("aks", "eks", primary="eks"),
            {"primary": "eks"},
            "the primary is aks, and this command can't change it to eks",
            id="the primary can't change by option",
        ),
        pytest.param(
            named("aks", "eks", servers=1),
            None,
            "aks has 3 servers, and meshkit can't reduce their number to 1",
            id="a file that forgets the servers does not take two of three away",
        ),
        pytest.param(
            named("aks", "eks"),
            {"namespace": "other"},
            "aks is in namespace consul and can't be moved to other",
            id="servers with data do not move",
        ),
        pytest.param(
            replace(named("aks", "eks"), chart="light"),
            {"chart": "light"},
            "the federation has the official chart, which can't be changed",
            id="the kind of the chart can't change",
        ),
        pytest.param(
            named("eks", "aks"), None, "the primary is aks, and this command can't change it to eks", id="nor by a file"
        ),
        pytest.param(
            named("aks", "prod=eks"),
            {},
            "context eks is already in the federation as datacenter eks",
            id="a cluster can't be known by two names",
        ),
    ],
)
def test_impossible_change_is_refused(federation: Federation, given: dict[str, Any] | None, line: str) -> None:
    with pytest.raises(UsageError) as raised:
        settings_merge.resolve(federation, KNOWN, given)
    assert raised.value.message == line
    assert raised.value.hint


BEFORE = Federation("mesh", (AKS, EKS))
UPGRADED = replace(
    BEFORE,
    datacenters=tuple(
        replace(dc, consul_version="1.22.8", values={"global": {"image": "docker.io/hashicorp/consul:1.22.8"}})
        for dc in BEFORE.datacenters
    ),
)


def test_file_without_image_keeps_upgraded_version() -> None:
    found = settings_merge.resolve(BEFORE, UPGRADED, None)
    assert {dc.values["global"]["image"] for dc in found.datacenters} == {"docker.io/hashicorp/consul:1.22.8"}
    assert {dc.consul_version for dc in found.datacenters} == {"1.22.8"}


def test_file_with_other_version_is_refused() -> None:
    first, *others = BEFORE.datacenters
    other = replace(first, values={"global": {"image": "registry.example/consul:1.22.7"}})
    with pytest.raises(UsageError, match=r"registry\.example/consul:1\.22\.7, but the federation uses"):
        settings_merge.resolve(replace(BEFORE, datacenters=(other, *others)), UPGRADED, None)


@pytest.mark.parametrize("gitops", [False, True], ids=["which preflight judges", "by GitOps"])
def test_new_chart_version_replaces_upgraded_version(*, gitops: bool) -> None:
    known = replace(UPGRADED, chart="hashicorp", chart_version="1.9.11", gitops=gitops)
    described = replace(BEFORE, chart="hashicorp", chart_version="2.0.3")
    found = settings_merge.resolve(described, known, None)
    assert (found.chart_version, {dc.consul_version for dc in found.datacenters}) == ("2.0.3", {""})
    again = settings_merge.resolve(replace(described, chart_version="1.9.11"), known, None)
    assert (again.chart_version, {dc.consul_version for dc in again.datacenters}) == ("1.9.11", {"1.22.8"})


def test_gitops_federation_uses_image_of_file() -> None:
    values = {"global": {"image": "registry.example/consul:1.22.9"}}
    described = replace(BEFORE, datacenters=tuple(replace(dc, values=values) for dc in BEFORE.datacenters))
    found = settings_merge.resolve(described, replace(UPGRADED, gitops=True), None)
    assert [(dc.values, dc.consul_version) for dc in found.datacenters] == [(values, "")] * 2


def test_new_light_chart_keeps_upgraded_version() -> None:
    found = settings_merge.resolve(replace(BEFORE, chart_path="/srv/light", chart_version="0.2.0"), UPGRADED, None)
    assert found.chart_path == "/srv/light"
    assert {dc.values["global"]["image"] for dc in found.datacenters} == {"docker.io/hashicorp/consul:1.22.8"}


def test_changed_mapping_is_described_in_words(world) -> None:
    after = replace(world.federation, failover={"api": (), "web": ("eks", "aks")})
    assert list(federation_lookup.describe_differences(world.federation, after)) == [
        "failover: api, web (eks, aks) instead of none"
    ]
