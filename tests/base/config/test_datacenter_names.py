"""Test the rules for datacenter names."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.config.datacenter_names import datacenter_name, is_valid

CASES = {
    "a short name stays": ("aks", "aks"),
    "a kind cluster stays": ("kind-aks", "kind-aks"),
    "an EKS ARN gives the cluster": ("arn:aws:eks:eu-west-1:1234:cluster/prod", "prod"),
    "an EKS ARN of another partition gives the cluster": ("arn:aws-cn:eks:cn-north-1:1234:cluster/Prod_2", "prod-2"),
    "a GKE context gives the cluster": ("gke_my-project_europe-west1-b_shop", "shop"),
    "an eksctl context gives the cluster": ("user@prod.eu-west-1.eksctl.io", "prod"),
    "an OpenShift context gives the host": ("default/api-foo-example-com:6443/kube:admin", "api-foo-example-com"),
    "a kubeadm context gives what is behind the at sign": ("kubernetes-admin@kubernetes", "kubernetes"),
    "dots become dashes": ("prod.k8s.example.com", "prod-k8s-example-com"),
    "upper case becomes lower case": ("AKS_Prod", "aks-prod"),
    "an accent is dropped, not its letter": ("düsseldorf", "dusseldorf"),
}


@pytest.mark.parametrize(("context", "expected"), CASES.values(), ids=CASES.keys())
def test_datacenter_name_drops_cloud_prefixes(context: str, expected: str) -> None:
    assert datacenter_name(context) == expected


def test_long_contexts_get_different_names() -> None:
    assert datacenter_name("a" * 60 + "-blue") != datacenter_name("a" * 60 + "-green")


def test_contexts_without_latin_letters_get_different_names() -> None:
    assert datacenter_name("кластер") != datacenter_name("кластеры")


@given(st.text())
def test_any_context_gets_valid_name(context: str) -> None:
    assert is_valid(datacenter_name(context))


def test_hashed_names_are_stable() -> None:
    """A context must get the same name on every machine and in every release."""
    assert datacenter_name("a" * 60) == "a" * 33 + "-11ee39"
    assert datacenter_name("кластер") == "dc-f77ce9"


@given(st.from_regex(r"\A[a-z0-9]([-a-z0-9]{0,38}[a-z0-9])?\Z"))
def test_valid_names_are_kept(name: str) -> None:
    assert datacenter_name(name).replace("-", "") == name.replace("-", "")


@pytest.mark.parametrize("name", ["", "a.b", "A", "a_b", "-a", "a-", "a" * 41, "a\n", "é"])
def test_invalid_names_are_rejected(name: str) -> None:
    assert not is_valid(name)
