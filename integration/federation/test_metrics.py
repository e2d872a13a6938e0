"""Test the metrics of the light chart's gateways and servers, with Prometheus and the shipped rules and panels."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml
from federation.mesh import NAMESPACE, Mesh, wait_for, writes
from lab_clusters import pod
from probes.scraper import Prometheus, start_prometheus

from charts.rendering import CHARTS, find, meshkit_values, render
from meshkit.base.kubernetes import merge_values
from meshkit.clusters.backends.kube_client import KubeClient

pytestmark = [pytest.mark.lab, pytest.mark.slow]

COMPONENTS = "component in (server, mesh-gateway)"
ALERTS = 'ALERTS{alertstate="firing", alertname=~"Mesh(Gateway|Consul).*"}'


@pytest.fixture(scope="module")
def mesh(unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Mesh:
    """Create a federation whose secondary has three servers and metrics. Then enable the primary's metrics too."""
    primary, secondary = unfederated.names
    path = tmp_path_factory.mktemp("metrics") / "mesh.yaml"
    datacenters = {primary: {"context": primary}, secondary: {"context": secondary, "servers": 3, "metrics": True}}
    for is_enabled in (False, True):
        path.write_text(yaml.safe_dump({"primary": primary, "metrics": is_enabled, "datacenters": datacenters}))
        unfederated.meshkit("federate", "-f", str(path))
    return unfederated


@pytest.fixture(scope="module")
def prometheus(mesh: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """Scrape the secondary's gateway and servers as their annotations say, through port forwards."""
    name = mesh.names[1]
    kube = KubeClient(name, str(mesh.lab.kubeconfig))
    monitoring = {
        "prometheusRule": {"enabled": True},
        "consul": {"gateways": True, "servers": True},
        "thresholds": {"down": "3s", "window": "20s"},
    }
    values = merge_values(meshkit_values("mesh-probe"), {"datacenter": name, "monitoring": monitoring})
    rules = find(render("mesh-probe", values), "PrometheusRule", "mesh-probe")["spec"]
    with ExitStack() as stack:
        jobs = []
        for each in kube.list_metadata("Pod", NAMESPACE, selector=COMPONENTS):
            annotations = each["annotations"]
            port = stack.enter_context(kube.forward(each["name"], NAMESPACE, int(annotations["prometheus.io/port"])))
            jobs.append(
                {
                    "job_name": each["name"],
                    "scrape_interval": "3s",
                    "metrics_path": annotations["prometheus.io/path"],
                    "static_configs": [{"targets": [f"127.0.0.1:{port}"]}],
                }
            )
        started = stack.enter_context(start_prometheus(jobs, rules, tmp_path_factory.mktemp("prometheus")))
        wait_for(lambda: list(started.up().values()) == ["up"] * 4, "the metrics of the gateway and three servers")
        yield started


def list_panel_queries(path: Path) -> list[str]:
    """Return the dashboard's queries for gateways and servers, with values for Grafana's variables."""
    targets = (target for panel in json.loads(path.read_text())["panels"] for target in panel.get("targets", ()))
    queries = (target["expr"] for target in targets if "consul_" in target["expr"])
    return [query.replace("$source", ".+").replace("$__rate_interval", "1m") for query in queries]


def test_federation_with_metrics_passes_checks(mesh: Mesh) -> None:
    mesh.wait_for_checks(lambda result: result["verdict"] != "fail")

    assert writes(mesh.federate("--dry-run")) == []


def test_healthy_datacenter_fills_panels_and_has_no_alerts(prometheus: Prometheus) -> None:
    queries = list_panel_queries(CHARTS / "mesh-probe/files/dashboard.json")

    assert len(queries) == 10
    for query in queries:
        wait_for(lambda query=query: bool(prometheus.values(query)), f"a result of {query}")
    wait_for(lambda: prometheus.values("sum(consul_server_isLeader)") == {"": 1}, "one leader")
    wait_for(lambda: not prometheus.values(ALERTS), "the end of all alerts")


def test_only_monitoring_namespaces_can_read_metrics(mesh: Mesh) -> None:
    name = mesh.names[0]
    pods = mesh.lab.get(name, "-n", NAMESPACE, "pods", "--selector", COMPONENTS)["items"]
    urls = [f"http://{each['status']['podIP']}:20200" for each in pods if "deletionTimestamp" not in each["metadata"]]

    def read(namespace: str, url: str) -> str:
        command = ("exec", "client", "--", "busybox", "timeout", "5", "busybox", "wget", "-qO-", url)
        return mesh.lab.kubectl(name, "-n", namespace, *command, check=False)

    try:
        for namespace in ("monitoring", "not-monitoring"):
            mesh.lab.kubectl(name, "create", "namespace", namespace)
            mesh.lab.apply(name, namespace, pod("client", "exec busybox sleep 600"))
        assert len(urls) == 2
        for url in urls:
            wait_for(lambda url=url: "# TYPE" in read("monitoring", f"{url}/metrics"), f"the metrics of {url}")
            assert read("not-monitoring", f"{url}/metrics") == ""
    finally:
        mesh.lab.kubectl(name, "delete", "namespace", "monitoring", "not-monitoring", "--wait=false", check=False)


def test_gateway_at_its_limit_raises_alert(mesh: Mesh, prometheus: Prometheus) -> None:
    primary, secondary = mesh.names
    clusters = mesh.read_envoy(secondary, "component=mesh-gateway", "/clusters").splitlines()
    cluster = next(line.partition("::")[0] for line in clusters if line.startswith(f"{primary}.internal."))
    gateway = ("deploy/consul-mesh-gateway", "shutdown-delay")
    url = f"http://127.0.0.1:19000/runtime_modify?circuit_breakers.{cluster}.default.max_connections="

    def has_alert_after_request() -> bool:
        mesh.request(secondary, primary)
        return bool(prometheus.firing("MeshGatewayRefusing"))

    mesh.execute(secondary, gateway, "curl", "--silent", "--request", "POST", f"{url}0")
    try:
        wait_for(has_alert_after_request, "the alert for refused connections")
    finally:
        mesh.execute(secondary, gateway, "curl", "--silent", "--request", "POST", f"{url}20000")
    wait_for(lambda: not prometheus.firing("MeshGatewayRefusing"), "the end of the alert")


def test_server_without_majority_reports_missing_leader(mesh: Mesh, prometheus: Prometheus) -> None:
    secondary = mesh.names[1]

    mesh.kubectl(secondary, "scale", "statefulset/consul-server", "--replicas=1")
    try:
        wait_for(lambda: prometheus.firing("MeshConsulNoLeader") == {(secondary, "", "")}, "the alert for the leader")
        assert prometheus.up()["consul-server-0"] == "up"
    finally:
        mesh.kubectl(secondary, "scale", "statefulset/consul-server", "--replicas=3")
