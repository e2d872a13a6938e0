"""Test how meshkit detects a cluster's platform."""

from __future__ import annotations

import pytest

from base.platforms import nodes
from meshkit.base.kubernetes import Manifest
from meshkit.base.platforms import platform_detection
from meshkit.base.platforms.platform_detection import ClusterAttributes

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
    found = platform_detection.detect_platform(signs)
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
    found = platform_detection.detect_load_balancer(
        platform_detection.detect_platform(ClusterAttributes(nodes=[node])), features
    )
    assert found
    assert (found.key, found.address_type) == (key, address_type)


def test_kind_has_no_load_balancer() -> None:
    assert (
        platform_detection.detect_load_balancer(
            platform_detection.detect_platform(ClusterAttributes(nodes=[nodes.KIND])), ()
        )
        is None
    )


def test_detect_region_returns_most_frequent() -> None:
    away = nodes._placed("aws:///us-east-1a/i-1", "us-east-1", "us-east-1a")
    found = platform_detection.detect_platform(ClusterAttributes(nodes=[nodes.EKS]))
    assert platform_detection.detect_region([nodes.EKS, away, nodes.EKS], found) == "eu-west-1"
    assert platform_detection.detect_region([nodes.KUBEADM], None) == ""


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
    assert platform_detection.cluster_name(context) == name
