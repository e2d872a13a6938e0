"""Test the collector of scheduled probes from nodes, with real agents' probers and servers on loopback."""

from __future__ import annotations

import json
import socket
import threading
from contextlib import contextmanager
from dataclasses import replace

import pytest
from bench.simulated_nodes import Network, break_node, create_nodes

from linux_only import require_linux
from meshkit.base.pod import pod_http, prometheus
from meshkit.lab.lab_processes import wait_until
from meshkit.probes.mechanisms import dns
from meshkit.probes.nodes import node_faults, node_plans
from meshkit.probes.pod import node_agent, node_collector
from meshkit.probes.pod.node_agent import NodeProber, Reporter
from meshkit.probes.pod.node_collector import NodeCollector
from meshkit.probes.pod.node_protocol import MAX_BODY_BYTES, create_json_server
from meshkit.probes.probe_spec import ProbeSpec

READY = [{"type": "Ready", "status": "True"}]


class Cluster:
    """Three nodes whose agents have loopback addresses, and their collector. Only the first two accept probes."""

    def __init__(self, port):
        self.now = 0.0
        self.numbers = [1, 2, 3]
        peers, _ = node_plans.create_own_templates(ProbeSpec("layers", every_s=0.01), port)
        settings = {"cluster": "aks", "namespace": "x", "selector": "app=x", "by": "node", "probes": [peers.as_json()]}
        self.collector = NodeCollector(settings, self.list_objects, lambda: self.now)
        self.collector.refresh()

    def list_objects(self, path, _selector):
        for number in self.numbers:
            if path.endswith("nodes"):
                yield {"metadata": {"name": f"aks-{number}"}, "status": {"conditions": READY}}
            else:
                status = {"conditions": READY, "podIP": f"127.0.0.{number}"}
                metadata = {"name": f"agent-{number}", "uid": f"uid-{number}"}
                yield {"metadata": metadata, "spec": {"nodeName": f"aks-{number}"}, "status": status}

    def list_untested(self):
        return [node.untested for node in self.collector.get_results().nodes]


@contextmanager
def serve(server):
    threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
    with server:
        try:
            yield f"http://127.0.0.1:{server.server_address[1]}/"
        finally:
            server.shutdown()


@pytest.fixture
def cluster():
    require_linux("several loopback addresses")
    with socket.create_server(("127.0.0.1", 0), backlog=4096) as first:
        port = first.getsockname()[1]
        with socket.create_server(("127.0.0.2", port), backlog=4096):
            yield Cluster(port)


@pytest.fixture
def url(cluster):
    with serve(create_json_server("127.0.0.1", 0, {}, cluster.collector.receive)) as address:
        yield address


def test_agents_get_their_probes_and_find_the_closed_port(cluster, url):
    probers = [NodeProber() for _ in cluster.numbers]
    reporters = [Reporter(prober, url, f"uid-{number}") for number, prober in enumerate(probers, 1)]

    def has_samples():
        for reporter in reporters:
            reporter.report()
        return sum(summary.sent >= 5 for summary in cluster.collector.get_results().summaries) == 6

    try:
        wait_until(has_samples, 60, "five samples of each path")
    finally:
        for prober in probers:
            prober.stop()
    (fault,) = node_faults.find_faults(cluster.collector.get_results())
    assert (fault.text, fault.reason) == ("other nodes can't reach aks-3; the other 2 nodes are reachable", "refused")

    cluster.numbers.remove(3)
    cluster.collector.refresh()
    assert not node_faults.find_faults(cluster.collector.get_results())


def test_agent_without_reports_becomes_silent(cluster):
    cluster.collector.receive({"id": "uid-1", "summaries": []})
    assert cluster.list_untested() == ["", "starting", "starting"]
    cluster.now += 60
    cluster.collector.receive({"id": "uid-2", "summaries": []})
    assert cluster.list_untested() == ["silent", "", "silent"]


@pytest.mark.parametrize(
    ("body", "status"),
    [(b'{"id": "uid-9", "summaries": []}', 403), (b'{"id": "uid-1", "summaries": [1]}', 400), (b"[", 400)],
)
def test_invalid_report_is_refused(cluster, url, logged_bugs, body, status):
    assert pod_http.request(url, "POST", body=body).status == status
    if status == 400:
        assert isinstance(logged_bugs.pop(), TypeError | ValueError)
    assert cluster.list_untested() == ["starting"] * 3


def test_port_for_reports_serves_nothing_and_limits_requests(url):
    assert pod_http.request(f"{url}results").status == 404
    assert pod_http.request(url, "POST", headers={"Content-Length": str(MAX_BODY_BYTES + 1)}).status == 413


def test_agent_cannot_report_for_another_node(cluster):
    (probe, _) = cluster.collector.receive({"id": "uid-2", "summaries": []})["probes"]
    cluster.collector.receive({"id": "uid-1", "summaries": [{"series": probe["series"], "reasons": {"refused": 9}}]})
    assert not cluster.collector.get_results().summaries


def test_temporary_agent_runs_one_request_from_loopback(cluster):
    probes = cluster.collector.receive({"id": "uid-1", "summaries": []})["probes"]
    server = node_agent.create_control(NodeProber(), port=0)
    assert server.server_address[0] == "127.0.0.1"
    with serve(server) as address:
        assert (
            pod_http.request(address, "POST", body=json.dumps({"probes": probes, "for_s": 0.5}).encode()).status == 200
        )
        wait_until(lambda: pod_http.request(f"{address}results").parse_object("agent")["done"], 60, "the end")
        summaries = pod_http.request(f"{address}results").parse_object("agent")["summaries"]
    assert [list(summary["reasons"]) for summary in summaries] == [["ok"], ["refused"]]


def test_cluster_domain_comes_from_the_search_list(tmp_path, monkeypatch):
    monkeypatch.setattr(dns, "RESOLV_CONF", tmp_path / "resolv.conf")
    assert node_agent.read_cluster_domain() == "cluster.local"
    dns.RESOLV_CONF.write_text("search shop.svc.prod.example svc.prod.example prod.example\n")
    assert node_agent.read_cluster_domain() == "prod.example"


@pytest.mark.parametrize("number", [10, 100])
def test_metrics_grow_linearly_and_name_the_node(number):
    results = Network(create_nodes(number), break_node("aks-2", 0.2), has_latencies=True).measure(10.0)
    lines = prometheus.format_metrics(node_collector.list_families(results)).splitlines()
    of_faults = [line for line in lines if line.startswith("meshkit_node_fault")]
    assert sum(not line.startswith("#") for line in lines) == 2 * 4 * number + len(of_faults) + 1
    assert of_faults
    assert all('scope="node",culprit="aks-2"' in line for line in of_faults)
    assert not any("10.0.0." in line for line in lines)


@pytest.mark.parametrize(("expectation", "is_met"), [("loss<50%", True), ("loss<1%", False)])
def test_metrics_have_expectations_and_no_allowed_fault(expectation, is_met):
    results = Network(create_nodes(10), break_node("aks-2", 0.2), has_latencies=True).measure(10.0)
    expected = {summary.series.destination: [expectation] for summary in results.summaries}
    families = {each.name: each.points for each in node_collector.list_families(replace(results, expected=expected))}
    assert all(value for _, value in families["meshkit_node_expectation_met"]) == is_met
    assert (not families["meshkit_node_fault_loss_ratio"]) == is_met
