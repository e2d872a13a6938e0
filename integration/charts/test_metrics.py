"""Test the light chart's objects for metrics, and run their listeners in a real Envoy on loopback."""

from __future__ import annotations

import json
import re
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import local_envoy
import pytest
import yaml
from datapath.mesh import CALLER, Authority
from ports import reserve_port

from charts.rendering import Manifest, Values, find, get_error, meshkit_values, render, with_value
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import common_values

GATEWAY = ("Deployment", "consul-mesh-gateway")
SERVER = ("StatefulSet", "consul-server")
OTHER_REQUESTS = (
    ("GET", "/"),
    ("GET", "/config_dump"),
    ("GET", "/v1/agent/self"),
    ("GET", "/metrics/"),
    ("GET", "/metrics/../config_dump"),
    ("GET", "/metrics?format=json"),
    ("POST", "/metrics"),
)


def enable(**settings: object) -> Values:
    return with_value(common_values.enable_metrics(meshkit_values("consul")), "global.metrics", settings)


def render_pod(values: Values, workload: tuple[str, str]) -> Manifest:
    return find(render("consul", values), *workload)["spec"]["template"]


def request(port: int, method: str, path: str, headers: dict[str, str] | None = None) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.read().decode()


def move_to_loopback(config: str, ports: dict[int, int]) -> str:
    for old, new in ports.items():
        config = config.replace(f"port_value: {old}\n", f"port_value: {new}\n")
    return config.replace(": 0.0.0.0", ": 127.0.0.1")


@contextmanager
def run_gateway(folder: Path, memory_bytes: int) -> Iterator[int]:
    """Run a gateway's Envoy, and yield the port of its metrics."""
    ports = {port: reserve_port() for port in (8443, 19000, 20200)}
    overlay = render_pod(enable(), GATEWAY)["spec"]["containers"][0]["args"][-1]
    overlay = move_to_loopback(overlay, ports).replace("$(MEMORY_LIMIT)", str(memory_bytes))
    admin = {"address": {"socket_address": {"address": "127.0.0.1", "port_value": ports[19000]}}}
    with local_envoy.run(folder, {"admin": admin}, "--config-yaml", overlay):
        yield ports[20200]


class RequestEcho(BaseHTTPRequestHandler):
    """Stands in for Consul, and returns a request's path and tokens."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps([self.path, self.headers.get_all("X-Consul-Token")]).encode())


@pytest.fixture
def server_port(tmp_path: Path) -> Iterator[int]:
    """Run the Envoy of a server's pod, and yield the port of its metrics."""
    (tmp_path / "token").write_text("own")
    (tmp_path / "tls.pem").write_text("".join(Authority().issue(CALLER).values()))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "tls.pem")
    port = reserve_port()
    config = render_pod(enable(), SERVER)["spec"]["containers"][-1]["args"][-1].replace("/secrets/agent/value", "token")
    with HTTPServer(("127.0.0.1", 0), RequestEcho) as consul:
        consul.socket = tls.wrap_socket(consul.socket, server_side=True)
        threading.Thread(target=consul.serve_forever, daemon=True).start()
        config = move_to_loopback(config, {20200: port, 8501: consul.server_port})
        try:
            with local_envoy.run(tmp_path, yaml.safe_load(config)):
                yield port
        finally:
            consul.shutdown()


def test_gateway_serves_only_metrics(tmp_path: Path) -> None:
    with run_gateway(tmp_path, 4 << 30) as port:
        assert re.search(r"\nenvoy_server_live{.*} 1\n", request(port, "GET", "/metrics")[1])
        assert {request(port, *each) for each in OTHER_REQUESTS} == {(404, "")}


def test_gateway_without_memory_still_serves_metrics(tmp_path: Path) -> None:
    with run_gateway(tmp_path, 1 << 20) as port:
        overloaded = re.compile(r"tcp_listener_accept_scale_percent{.*} 100")
        wait_until(lambda: bool(overloaded.search(request(port, "GET", "/metrics")[1])), 30, "the overload")
        assert request(port, "GET", "/metrics")[0] == 200


def test_server_token_is_used_only_for_metrics(server_port: int) -> None:
    _, text = request(server_port, "GET", "/metrics", {"X-Consul-Token": "other"})

    assert json.loads(text) == ["/v1/agent/metrics?format=prometheus", ["own"]]
    assert {request(server_port, *each) for each in OTHER_REQUESTS} == {(404, "")}


def test_disabled_metrics_change_no_object() -> None:
    values = enable(enabled=False, enableHostMetrics=True, datadog={"enabled": True})

    assert render("consul", values) == render("consul", meshkit_values("consul"))


@pytest.mark.parametrize(("key", "off", "on"), [("Agent", SERVER, GATEWAY), ("Gateway", GATEWAY, SERVER)])
def test_each_switch_changes_only_its_pods(key: str, off: tuple[str, str], on: tuple[str, str]) -> None:
    values = enable(**{f"enable{key}Metrics": False})

    assert render_pod(values, off) == render_pod(meshkit_values("consul"), off)
    wanted = {"prometheus.io/scrape": "true", "prometheus.io/port": "20200", "prometheus.io/path": "/metrics"}
    assert wanted.items() <= render_pod(values, on)["metadata"]["annotations"].items()


def test_annotation_of_user_replaces_scrape_annotation() -> None:
    values = with_value(enable(), "server.annotations", 'prometheus.io/scrape: "false"')

    assert render_pod(values, SERVER)["metadata"]["annotations"]["prometheus.io/scrape"] == "false"


def test_readiness_probe_follows_its_listener() -> None:
    pod = render_pod(enable(), GATEWAY)["spec"]
    port = pod["containers"][0]["readinessProbe"]["httpGet"]["port"]

    assert port != 20200
    assert {"name": "READY_PORT", "value": str(port)} in pod["initContainers"][0]["env"]


@pytest.mark.parametrize("name", ["consul-server", "consul-mesh-gateway", "consul-mesh-gateway-draining"])
def test_policy_admits_only_monitoring_to_metrics(name: str) -> None:
    values = with_value(enable(), "networkPolicies.monitoringNamespaces", ["metrics"])

    rules = find(render("consul", values), "NetworkPolicy", name)["spec"]["ingress"]

    (rule,) = (each for each in rules if {"port": 20200, "protocol": "TCP"} in each["ports"])
    names = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": ["kube-system", "metrics"]}
    assert rule["from"] == [{"namespaceSelector": {"matchExpressions": [names]}}]


def test_settings_reach_servers() -> None:
    values = enable(agentMetricsRetentionTime="5m", prefixFilter={"allowList": ["consul.a"], "blockList": ["consul.b"]})

    config = json.loads(find(render("consul", values), "ConfigMap", "consul-server-config")["data"]["server.json"])

    assert config["telemetry"] == {
        "prometheus_retention_time": "5m",
        "disable_hostname": True,
        "prefix_filter": ["+consul.a", "-consul.b"],
    }


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("enableHostMetrics", True),
        ("enableTelemetryCollector", True),
        ("datadog", {"enabled": True}),
        ("agentMetricsRetentionTime", "0s"),
        ("enableAgentMetric", True),
    ],
)
def test_unsupported_setting_is_named(key: str, value: object) -> None:
    assert key in get_error("consul", enable(**{key: value}))
