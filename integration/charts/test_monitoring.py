"""Test the objects that the mesh-probe chart creates for Prometheus and Grafana."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
import yaml

from charts.rendering import CHARTS, Values, find, get_error, meshkit_values, render, with_value, workloads
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.mesh.consul import common_values

SWITCHES = ("serviceMonitor", "prometheusRule", "dashboard")


def monitored(**thresholds: object) -> Values:
    """Return the mesh-probe chart's values with all monitoring objects enabled."""
    values = meshkit_values("mesh-probe")
    for switch in SWITCHES:
        values = with_value(values, f"monitoring.{switch}.enabled", value=True)
    return with_value(values, "monitoring.thresholds", thresholds)


def test_no_custom_resources_by_default() -> None:
    # By default, pods have annotations for Prometheus. Helm can't install a ServiceMonitor without the Prometheus
    # operator.
    manifests = render("mesh-probe", meshkit_values("mesh-probe"))

    assert {m["kind"] for m in manifests} & {"ServiceMonitor", "PodMonitor", "PrometheusRule"} == set()
    pod = find(manifests, "Deployment", "mesh-probe")["spec"]["template"]["metadata"]
    assert pod["annotations"]["prometheus.io/port"] == "9100"


def test_service_monitor_replaces_annotations() -> None:
    # With a ServiceMonitor and annotations, Prometheus would scrape each agent twice.
    manifests = render("mesh-probe", monitored())

    (endpoint,) = find(manifests, "ServiceMonitor", "mesh-probe")["spec"]["endpoints"]
    assert endpoint == {"port": "agent", "path": "/metrics", "interval": "30s", "honorLabels": True}
    service = find(manifests, "Service", "mesh-probe")
    assert "agent" in [port["name"] for port in service["spec"]["ports"]]
    selector = find(manifests, "ServiceMonitor", "mesh-probe")["spec"]["selector"]["matchLabels"]
    assert selector.items() <= service["metadata"]["labels"].items()
    pod = find(manifests, "Deployment", "mesh-probe")["spec"]["template"]["metadata"]
    assert "prometheus.io/scrape" not in pod["annotations"]


def test_only_proxies_and_keeper_have_pod_monitors_by_default() -> None:
    manifests = render("mesh-probe", monitored())
    keeper = find(manifests, "PodMonitor", "mesh-keeper")
    (monitor,) = (each for each in manifests if each["kind"] == "PodMonitor" and each != keeper)

    assert keeper["spec"]["selector"] == {"matchLabels": {"app": "mesh-keeper"}}
    assert monitor["spec"] == {
        "namespaceSelector": {"any": True},
        "selector": {"matchLabels": PROXY_LABELS},
        "podMetricsEndpoints": [{"port": "metrics", "path": "/metrics", "interval": "30s"}],
    }


@pytest.mark.parametrize("name", ["gateways", "servers"])
def test_pod_monitor_leads_to_metrics_port_of_light_chart(name: str) -> None:
    values = with_value(monitored(), f"monitoring.consul.{name}", value=True)
    spec = find(render("mesh-probe", values), "PodMonitor", f"mesh-probe-{name}")["spec"]
    pods = workloads(render("consul", common_values.enable_metrics(meshkit_values("consul"))))

    (pod,) = (each for _, labels, each in pods if spec["selector"]["matchLabels"].items() <= labels.items())
    ports = {port["name"]: port["containerPort"] for each in pod["containers"] for port in each.get("ports", ())}
    (endpoint,) = spec["podMetricsEndpoints"]
    addresses = [each["replacement"] for each in endpoint["relabelings"] if each["targetLabel"] == "__address__"]
    assert [f"$1:{ports[endpoint['port']]}", *addresses][-1] == f"$1:{ports['metrics']}"


def test_pod_monitor_with_token_verifies_servers() -> None:
    values = with_value(monitored(), "monitoring.consul", {"servers": True, "serverToken": {"secretName": "reader"}})

    (endpoint,) = find(render("mesh-probe", values), "PodMonitor", "mesh-probe-servers")["spec"]["podMetricsEndpoints"]

    assert (endpoint["scheme"], endpoint["port"], endpoint["path"]) == ("https", "https", "/v1/agent/metrics")
    assert endpoint["authorization"] == {"credentials": {"name": "reader", "key": "token"}}
    assert endpoint["tlsConfig"] == {
        "serverName": "server.aks.consul",
        "ca": {"secret": {"name": "meshkit-ca", "key": "tls.crt"}},
    }


def test_rules_contain_thresholds_from_values() -> None:
    manifests = render("mesh-probe", monitored(down="3s", loss=0.25, window="20s", latencySeconds=0.12))

    rules = {
        rule["alert"]: rule
        for group in find(manifests, "PrometheusRule", "mesh-probe")["spec"]["groups"]
        for rule in group["rules"]
    }
    files = (CHARTS / "mesh-probe" / "files").glob("*rules.yaml")
    assert set(rules) == {name for path in files for name in re.findall(r"- alert: (\w+)", path.read_text())}
    assert {name: rule["for"] for name, rule in rules.items() if rule["for"] != "3s"} == {
        "MeshDnsForwardingDown": "5m",
        "MeshGatewayAddressOutdated": "5m",
        "MeshGatewayObjectMissing": "5m",
        "MeshRenewalStopped": "1d",
    }
    assert "[20s])) > 0.25" in rules["MeshProbeLoss"]["expr"]
    assert "[20s]))) > 0.12)" in rules["MeshProbeSlow"]["expr"]
    assert "{{ $labels.src_cluster }}" in rules["MeshProbePairDown"]["annotations"]["summary"]


def test_dashboard_is_the_file_in_the_chart() -> None:
    found = find(render("mesh-probe", monitored()), "ConfigMap", "mesh-probe-dashboard")

    file = Path(__file__).parents[2] / "charts" / "mesh-probe" / "files" / "dashboard.json"
    assert json.loads(found["data"]["mesh-probe.json"]) == json.loads(file.read_text())
    assert found["metadata"]["labels"]["grafana_dashboard"] == "1"


@pytest.mark.parametrize("off", ["agent.enabled", "monitoring.enabled"])
def test_monitoring_can_be_disabled(off: str) -> None:
    manifests = render("mesh-probe", with_value(monitored(), off, value=False))

    assert {m["kind"] for m in manifests} & {"ServiceMonitor", "PodMonitor", "PrometheusRule"} == set()
    assert "dashboard" not in yaml.safe_dump([m["metadata"]["name"] for m in manifests])
    assert "prometheus.io" not in json.dumps(manifests)


@pytest.mark.parametrize(
    ("key", "value"),
    [("down", "soon"), ("loss", 2), ("latencySeconds", 0), ("window", "5"), ("latency", 1)],
    ids=["no duration", "more than all", "no time at all", "a duration without a unit", "a mistyped key"],
)
def test_invalid_threshold_is_named(key: str, value: object) -> None:
    assert key in get_error("mesh-probe", monitored(**{key: value}))
