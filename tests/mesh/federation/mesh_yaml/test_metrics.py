"""Test the key metrics, and the Helm values that follow from it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from meshkit.base.model.federation import LIGHT_CHART, Federation
from meshkit.mesh.federation.charts.official.value_checks import check_values
from meshkit.mesh.federation.datacenter_values import consul_values, probe_values
from meshkit.mesh.federation.mesh_yaml.mesh_file import load

MESH_YAML = """\
metrics: true
chart: hashicorp
chartVersion: 1.9.11
datacenters:
  aks:
    context: aks
    probe: {monitoring: {namespaces: [metrics]}}
  eks:
    context: eks
    values: {global: {metrics: {enableAgentMetrics: false}}}
  gke:
    context: gke
    metrics: false
    probe: {monitoring: {namespaces: [metrics]}}
"""
ADDRESSES = {"aks": "192.0.2.1", "eks": "192.0.2.2", "gke": "192.0.2.3"}


def load_example(folder: Path) -> Federation:
    (folder / "mesh.yaml").write_text(MESH_YAML)
    return load(folder / "mesh.yaml")


def test_metrics_set_values_that_official_chart_has(tmp_path: Path) -> None:
    federation = load_example(tmp_path)
    aks, _, gke = federation.datacenters

    assert aks.values["global"]["metrics"] == {
        "enabled": True,
        "enableAgentMetrics": True,
        "disableAgentHostName": True,
    }
    assert list(check_values(federation, aks)) == []
    assert gke.values == {}


def test_values_can_disable_metrics_of_servers(tmp_path: Path) -> None:
    # The official chart refuses disableAgentHostName without enableAgentMetrics.
    eks = load_example(tmp_path).datacenters[1]

    assert eks.values["global"]["metrics"] == {"enabled": True, "enableAgentMetrics": False}


def test_probe_monitors_only_enabled_metrics(tmp_path: Path) -> None:
    federation = replace(load_example(tmp_path), chart=LIGHT_CHART)

    found = [probe_values(federation, dc, "")["monitoring"].get("consul") for dc in federation.datacenters]

    assert found == [{"gateways": True, "servers": True}, {"gateways": True, "servers": False}, None]


def test_servers_of_official_chart_need_token(tmp_path: Path) -> None:
    federation = load_example(tmp_path)

    consul = probe_values(federation, federation.primary, "")["monitoring"]["consul"]

    assert consul["serverToken"] == {"secretName": "consul-metrics-token"}
    assert "networkPolicies" not in consul_values(federation, federation.primary, ADDRESSES)


def test_light_chart_admits_monitoring_namespaces_of_probe(tmp_path: Path) -> None:
    federation = replace(load_example(tmp_path), chart=LIGHT_CHART)

    found = [consul_values(federation, dc, ADDRESSES).get("networkPolicies") for dc in federation.datacenters]

    assert found == [{"monitoringNamespaces": ["metrics"]}, None, None]
