"""Test the keys of mesh.yaml for gateways, metrics and exposures."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Exposure, Place, Source
from meshkit.base.model.federation import LIGHT_CHART, Federation
from meshkit.mesh.federation.charts.official.value_checks import check_values
from meshkit.mesh.federation.datacenter_values import consul_values, probe_values
from meshkit.mesh.federation.mesh_yaml import mesh_file, mesh_template
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments, load

GOOD = """\
gatewayInternal: true
gatewaySourceRanges: [203.0.113.0/24]
gatewayAnnotations: {example.com/team: mesh, example.com/tier: one}
datacenters:
  aks: {context: aks}
  eks:
    context: eks
    gatewayInternal: false
    gatewaySourceRanges: []
    gatewayAnnotations: {example.com/tier: two}
    gatewayAddress: mesh.example.com
"""
HEAD = "datacenters:\n  aks: {context: aks}\n  eks:\n    context: eks\n"


def test_datacenter_settings_override_defaults(tmp_path: Path) -> None:
    path = tmp_path / "mesh.yaml"
    path.write_text(GOOD)
    aks, eks = load(path).datacenters
    assert (aks.gateway_internal, aks.gateway_source_ranges, aks.gateway_address) == (True, ("203.0.113.0/24",), "")
    assert aks.gateway_annotations == {"example.com/team": "mesh", "example.com/tier": "one"}
    assert (eks.gateway_internal, eks.gateway_source_ranges) == (False, ())
    assert eks.gateway_annotations == {"example.com/team": "mesh", "example.com/tier": "two"}
    assert eks.gateway_address == "mesh.example.com"


@pytest.mark.parametrize("address", ["192.0.2.1", "2001:db8::1", "mesh.example.com", "a-1.b.example."])
def test_gateway_address_may_be_ip_or_host_name(tmp_path: Path, address: str) -> None:
    path = tmp_path / "mesh.yaml"
    path.write_text(f'{HEAD}    gatewayAddress: "{address}"\n')
    assert load(path).datacenters[1].gateway_address == address


@pytest.mark.parametrize(
    ("line", "says"),
    [
        pytest.param("gatewayInternal: 1", "expected true or false, not 1", id="a number for a switch"),
        pytest.param("gatewaySourceRanges: 10.0.0.0/8", "expected a list of CIDRs", id="one range, no list"),
        pytest.param("gatewaySourceRanges: [all]", 'such as 203.0.113.0/24, not "all"', id="a word"),
        pytest.param("gatewaySourceRanges: [5]", "such as 203.0.113.0/24, not 5", id="a number in the list"),
        pytest.param("gatewaySourceRanges: [10.1.2.3]", "did you mean 10.1.2.3/32", id="an address"),
        pytest.param("gatewaySourceRanges: [10.1.2.3/8]", "did you mean 10.0.0.0/8", id="an address in a range"),
        pytest.param("gatewayAnnotations: [a]", "expected a mapping of annotations", id="a list of annotations"),
        pytest.param("gatewayAnnotations: {a: true}", "annotations", id="an annotation that is no text"),
        pytest.param('gatewayAnnotations: {"a b": c}', 'invalid annotation name "a b"', id="a name with a blank"),
        pytest.param("gatewayAddress: https://mesh.example.com", "without a port", id="a URL"),
        pytest.param("gatewayAddress: mesh.example.com:443", "without a port", id="a port"),
        pytest.param("gatewayAddress: mesh", "a lowercase host name", id="a name without a domain"),
        pytest.param("gatewayAddress: 127.0.0.1", "other clusters can't reach", id="the loopback"),
        pytest.param("gatewayAddress: 0.0.0.0", "other clusters can't reach", id="no address"),
        pytest.param("gatewayAddress: 1.2.3", "a lowercase host name", id="half an address"),
    ],
)
def test_invalid_setting_is_reported(tmp_path: Path, line: str, says: str) -> None:
    path = tmp_path / "mesh.yaml"
    path.write_text(f"{HEAD}    {line}\n")
    with pytest.raises(UsageError) as caught:
        load(path)
    assert says in caught.value.message
    assert caught.value.message.startswith(f"{path}:5: datacenters.eks.{line.partition(':')[0]}")


def test_gateway_address_is_not_allowed_for_all_datacenters(tmp_path: Path) -> None:
    path = tmp_path / "mesh.yaml"
    path.write_text(f"gatewayAddress: 192.0.2.1\n{HEAD}")
    with pytest.raises(UsageError, match="gatewayAddress: unknown key"):
        load(path)


def test_options_apply_to_all_datacenters() -> None:
    found = from_arguments(["aks", "eks"], gateway_internal=True, gateway_source_ranges=["203.0.113.0/24"])
    assert {dc.gateway_internal for dc in found.datacenters} == {True}
    assert {dc.gateway_source_ranges for dc in found.datacenters} == {("203.0.113.0/24",)}


def test_invalid_cidr_reports_option() -> None:
    with pytest.raises(UsageError, match=r"--gateway-source-range: .*did you mean 10\.0\.0\.0/8"):
        from_arguments(["aks", "eks"], gateway_source_ranges=["10.1.2.3/8"])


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


@pytest.mark.parametrize(("keeps", "requested"), [(True, False), (False, None)])
def test_file_has_avoid_failing_pods_only_if_off(tmp_path, keeps, requested):
    exposure = Exposure("web", "shop", "web", (Source("eks"),), (Place("aks", "shop"),), keeps_failing_pods=keeps)
    file = tmp_path / "mesh.yaml"
    file.write_text(mesh_template.dump(replace(mesh_file.from_arguments(["aks", "eks"]), exposures=(exposure,))))
    (request,) = mesh_file.load(file).expose
    assert request.avoid_failing_pods is requested
