"""Test the definitions in platforms.yaml, and how meshkit detects a cluster's platform."""

from __future__ import annotations

import re

import pytest

from base.platforms import nodes
from meshkit.base.kubernetes import Manifest
from meshkit.base.platforms import platform_catalog
from meshkit.base.platforms.platform_catalog import (
    ClusterAttributes,
    LoadBalancer,
    Platform,
    Plugin,
    get_catalog,
    get_title,
)

KNOWN = get_catalog()
ANNOTATION = re.compile(r"([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9][-A-Za-z0-9_.]*")


@pytest.mark.parametrize("platform", KNOWN.platforms.values(), ids=lambda p: p.key)
def test_platforms_are_complete(platform: Platform) -> None:
    seen = platform.markers
    assert any((seen.groups, seen.version, seen.labels, seen.providers, seen.server, seen.contexts, seen.plugins))
    assert platform.title
    assert platform.storage
    assert platform.node
    assert ANNOTATION.fullmatch(platform.region)
    assert ANNOTATION.fullmatch(platform.zone)
    assert set(platform.balancers) <= set(KNOWN.load_balancers)
    assert all("name" in form.groupindex for form in seen.contexts)
    assert set(seen.plugins) <= set(KNOWN.plugins)


@pytest.mark.parametrize("platform", KNOWN.platforms.values(), ids=lambda p: p.key)
def test_only_last_load_balancer_has_no_feature(platform: Platform) -> None:
    # A load balancer without a feature fits every cluster, so meshkit would never use the ones after it.
    features = [KNOWN.load_balancers[key].feature for key in platform.balancers]
    assert all(features[:-1])


@pytest.mark.parametrize("balancer", KNOWN.load_balancers.values(), ids=lambda b: b.key)
def test_load_balancers_are_valid_and_used(balancer: LoadBalancer) -> None:
    for each in (balancer.annotations, balancer.public, balancer.internal or {}):
        assert all(ANNOTATION.fullmatch(key) and isinstance(value, str) for key, value in each.items())
    assert balancer.address_type in ("address", "hostname")
    assert balancer.internal != balancer.public
    assert not set(balancer.annotations) & {*balancer.public, *(balancer.internal or ())}
    assert any(balancer.key in platform.balancers for platform in KNOWN.platforms.values())


@pytest.mark.parametrize("plugin", KNOWN.plugins.values(), ids=KNOWN.plugins)
def test_plugins_have_hints(plugin: Plugin) -> None:
    assert plugin.install
    assert plugin.login


def test_removed_auth_providers_have_replacement() -> None:
    assert {"gcp", "azure"} == set(KNOWN.providers)
    assert all("get-credentials" in successor for successor in KNOWN.providers.values())


def test_title_of_unknown_platform_is_kubernetes() -> None:
    assert get_title("eks") == "EKS"
    assert get_title("") == "Kubernetes"


def test_dns_settings_are_complete() -> None:
    """For each DNS server, there are either settings in Kubernetes or commands for users.

    Only the last entry fits every cluster.
    """
    for setting in KNOWN.dns:
        assert bool(setting.object) == bool(setting.field) == bool(setting.format)
        assert bool(setting.enable) == bool(setting.disable)
        assert setting.object or setting.enable
    assert [setting.key for setting in KNOWN.dns if not (setting.config or setting.feature)] == [KNOWN.dns[-1].key]


def test_features_are_defined() -> None:
    assert {each.feature for each in (*KNOWN.dns, *KNOWN.load_balancers.values())} <= {"", *KNOWN.features}
    assert all(sum(map(bool, (f.crd, f.deployment, f.node_prefix))) <= 1 for f in KNOWN.features.values())


@pytest.mark.parametrize("balancer", [b for b in KNOWN.load_balancers.values() if b.internal], ids=lambda b: b.key)
def test_internal_annotations_are_recognized(balancer: LoadBalancer) -> None:
    known = {key: value for key, value in (balancer.internal or {}).items() if key in KNOWN.internal_annotations}
    assert known
    assert all(re.fullmatch(KNOWN.internal_annotations[key], value) for key, value in known.items())


OPENSHIFT = ("apps", "security.openshift.io", "config.openshift.io")
ARN = "arn:aws:eks:eu-west-1:123456789012:cluster/prod"


@pytest.mark.parametrize(
    ("signs", "key"),
    [
        pytest.param(ClusterAttributes(nodes=[nodes.AKS], version="v1.34.4"), "aks", id="AKS by its node labels"),
        pytest.param(ClusterAttributes(nodes=[nodes.EKS]), "eks", id="EKS by its node groups"),
        pytest.param(
            ClusterAttributes(nodes=[nodes.EKS_SELF_MANAGED], version="v1.34.1-eks-113cf36"), "eks", id="EKS by version"
        ),
        pytest.param(ClusterAttributes(nodes=[nodes.GKE], version="v1.34.1-gke.1829001"), "gke", id="GKE"),
        pytest.param(ClusterAttributes(OPENSHIFT, nodes=[nodes.OPENSHIFT_ON_AWS]), "openshift", id="OpenShift on AWS"),
        pytest.param(ClusterAttributes(nodes=[nodes.OPENSHIFT_ON_AWS]), "openshift", id="OpenShift by its nodes alone"),
        pytest.param(ClusterAttributes(nodes=[nodes.K3S], version="v1.34.1+k3s1"), "k3s", id="k3s"),
        pytest.param(
            ClusterAttributes(nodes=[nodes.K3S_ON_AWS], version="v1.34.1+k3s1"), "k3s", id="k3s on AWS's machines"
        ),
        pytest.param(ClusterAttributes(nodes=[nodes.KIND]), "kind", id="kind"),
        pytest.param(ClusterAttributes(nodes=[nodes.LAB]), "lab", id="the lab"),
        pytest.param(ClusterAttributes(nodes=[nodes.K3S_ON_AWS]), "aws", id="a cluster of one's own on AWS"),
        pytest.param(
            ClusterAttributes(server="https://shop-1a2b.hcp.westeurope.azmk8s.io:443"), "aks", id="AKS by its server"
        ),
        pytest.param(
            ClusterAttributes(server="https://AB12.gr7.eu-west-1.eks.amazonaws.com"), "eks", id="EKS by its server"
        ),
        pytest.param(
            ClusterAttributes(server="https://AB12.sk1.cn-north-1.eks.amazonaws.com.cn"), "eks", id="EKS in China"
        ),
        pytest.param(ClusterAttributes(context=ARN), "eks", id="EKS by ARN"),
        pytest.param(
            ClusterAttributes(context="arn:aws-us-gov:eks:us-gov-west-1:1:cluster/x"), "eks", id="EKS of a government"
        ),
        pytest.param(ClusterAttributes(context="me@prod.eu-west-1.eksctl.io"), "eks", id="EKS as eksctl writes it"),
        pytest.param(ClusterAttributes(context="gke_shop-123_europe-west1-b_prod"), "gke", id="GKE by its context"),
        pytest.param(ClusterAttributes(context="kind-dev"), "kind", id="kind by its context"),
        pytest.param(
            ClusterAttributes(context="default/api-shop-example-com:6443/me"),
            "openshift",
            id="OpenShift as oc writes it",
        ),
        pytest.param(
            ClusterAttributes(context="prod", login="/usr/bin/gke-gcloud-auth-plugin"), "gke", id="GKE by who logs in"
        ),
        pytest.param(
            ClusterAttributes(context="prod", server="https://[broken"), None, id="a server that is no address"
        ),
        pytest.param(
            ClusterAttributes(nodes=[nodes.KUBEADM], version="v1.34.4", context="prod"), None, id="nothing that tells"
        ),
    ],
)
def test_detect_platform_prefers_api_server(signs: ClusterAttributes, key: str | None) -> None:
    found = platform_catalog.detect_platform(signs)
    assert (found.key if found else None) == key


@pytest.mark.parametrize(
    ("node", "features", "key", "address_type"),
    [
        pytest.param(
            nodes.EKS, {"aws-controller", "eks-auto-mode"}, "aws-controller", "hostname", id="EKS with the controller"
        ),
        pytest.param(nodes.EKS, {"eks-auto-mode"}, "aws-auto-mode", "hostname", id="EKS in auto mode"),
        pytest.param(nodes.EKS, set(), "aws-cloud-provider", "hostname", id="EKS without either"),
        pytest.param(nodes.AKS, set(), "azure", "address", id="AKS"),
        pytest.param(nodes.GKE, set(), "gcp", "address", id="GKE"),
        pytest.param(nodes.KUBEADM, set(), "any", "address", id="an unknown platform"),
    ],
)
def test_detect_load_balancer_uses_features(node: Manifest, features: set[str], key: str, address_type: str) -> None:
    found = platform_catalog.detect_load_balancer(
        platform_catalog.detect_platform(ClusterAttributes(nodes=[node])), features
    )
    assert found
    assert (found.key, found.address_type) == (key, address_type)


def test_kind_has_no_load_balancer() -> None:
    assert (
        platform_catalog.detect_load_balancer(
            platform_catalog.detect_platform(ClusterAttributes(nodes=[nodes.KIND])), ()
        )
        is None
    )


def test_detect_region_returns_most_frequent() -> None:
    away = nodes._placed("aws:///us-east-1a/i-1", "us-east-1", "us-east-1a")
    found = platform_catalog.detect_platform(ClusterAttributes(nodes=[nodes.EKS]))
    assert platform_catalog.detect_region([nodes.EKS, away, nodes.EKS], found) == "eu-west-1"
    assert platform_catalog.detect_region([nodes.KUBEADM], None) == ""


@pytest.mark.parametrize(
    ("context", "name"),
    [
        pytest.param(ARN, "prod", id="an ARN"),
        pytest.param("gke_shop-123_europe-west1-b_prod-eu", "prod-eu", id="GKE's form"),
        pytest.param("me@prod.eu-west-1.eksctl.io", "prod", id="eksctl's form"),
        pytest.param("prod", "", id="a name of one's own"),
    ],
)
def test_cluster_name_drops_cloud_prefixes(context: str, name: str) -> None:
    assert platform_catalog.cluster_name(context) == name
