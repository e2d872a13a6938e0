"""Test how the differences between two desired states are described."""

from __future__ import annotations

from dataclasses import replace

from fakes.federation import described
from meshkit.mesh.federation.desired import federation_lookup


def test_describe_lists_each_difference_without_helm_values() -> None:
    before = described(("aks", "eks"))
    aks, eks, gke = described(("aks", "eks", "gke"), gateways=2).datacenters
    aks = replace(aks, gateways=1, context="other", gateway_source_ranges=("203.0.113.0/24",))
    eks = replace(eks, values={"password": "canary"})
    after = replace(before, datacenters=(aks, eks, gke), chart_version="1.9.11")
    assert list(federation_lookup.describe_differences(before, after)) == [
        "chart version: 1.9.11 instead of none",
        "aks: gateway source ranges: 203.0.113.0/24 instead of none",
        "eks: gateways: 2 instead of 1",
        "eks: Helm values changed",
        "gke: new datacenter",
    ]
    assert list(federation_lookup.describe_differences(after, before))[-1] == "eks: Helm values changed"
    assert "gke: left the federation" in federation_lookup.describe_differences(after, before)


def test_describe_shows_switches_as_on_and_off() -> None:
    before = described(("aks", "eks"))
    assert list(federation_lookup.describe_differences(before, replace(before, gitops=True))) == [
        "gitops: on instead of off"
    ]
