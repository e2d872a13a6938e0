"""Test that probes from every node name the node or zone that the lab breaks."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from browser import browser
from federation.mesh import Mesh
from kubernetes.utils import parse_quantity
from lab_clusters import pod
from probes.scraper import start_prometheus
from ui.page import show

from charts.rendering import find, meshkit_values, render, with_value
from meshkit import Fleet, UsageError
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import wait_until
from meshkit.probes.control.agent_names import COLLECTOR_SELECTOR
from meshkit.probes.pod.agent_responder import PORT
from meshkit.probes.pod.node_protocol import CONTROL_PORT, METRICS_PORT

NAMESPACE = "node-probes"
TIMEOUT_S = 300
STRANGER = f"""
import socket, sys
public = [({PORT}, request) for request in ("GET /results", "GET /metrics", "POST /")]
for port, request in (*public, ({CONTROL_PORT}, "GET /results")):
    try:
        with socket.create_connection((sys.argv[1], port), 10) as connection:
            connection.sendall(f"{{request}} HTTP/1.0\\r\\n\\r\\n".encode())
            print(connection.recv(100).split()[1].decode())
    except ConnectionRefusedError:
        print("refused")
"""


@pytest.fixture(scope="module")
def clusters(zoned):
    """Return the clusters, with a namespace that has the Pod Security level restricted."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE, "labels": labels}}
    for name in zoned.names:
        zoned.kubectl(name, "apply", "-f", "-", text=json.dumps(namespace))
        wait(lambda name=name: zoned.get(name, "-n", NAMESPACE, "serviceaccounts")["items"], "a service account")
    return zoned


@pytest.fixture
def aks(clusters):
    return clusters.names[0]


@pytest.fixture
def eks(clusters):
    return clusters.names[1]


def wait(condition, what):
    wait_until(lambda: bool(condition()), TIMEOUT_S, what, poll_s=1)


def select(*names):
    return [*(f"--context={name}" for name in names), "--no-mesh", "-n", NAMESPACE]


def probe(clusters, *arguments, code):
    done = clusters.meshkit("probe", *arguments, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def read_faults(clusters, *arguments):
    """Return the faults that don't result from others."""
    found = json.loads(probe(clusters, *arguments, "-o", "json", code=1))
    return [fault for fault in found["faults"] if not fault["causes"]]


def list_objects(clusters, name, kinds="jobs,pods,services,configmaps"):
    found = clusters.kubectl(name, "-n", NAMESPACE, "get", kinds, "-o", "name").split()
    return set(found) - {"configmap/kube-root-ca.crt"}


@contextmanager
def cut(clusters, *ends):
    clusters.meshkit("lab", "cut", *ends)
    try:
        yield
    finally:
        clusters.meshkit("lab", "heal", *ends)


@contextmanager
def start(clusters, *arguments):
    """Yield a running command, and kill it."""
    command = [str(Path(sys.executable).with_name("meshkit")), *arguments]
    with subprocess.Popen(command, env=clusters.environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def test_node_without_a_path_to_another_cluster_is_named(clusters, aks, eks):
    with cut(clusters, f"{aks}-2", eks):
        lines = probe(
            clusters, "matrix", "--by", "node", "--via=public", "--yes", *select(aks, eks), code=1
        ).splitlines()
    assert [line for line in lines if line[:1] == "✘"] == [f"✘ {aks}: {aks}-2 can't reach {eks}; the other 2 nodes can"]
    assert f"  several explanations fit: the cause can also be zone {aks}-b" in lines
    wait(lambda: not list_objects(clusters, aks) | list_objects(clusters, eks), "empty namespaces")


def test_node_with_loss_is_named(clusters, aks):
    clusters.meshkit("lab", "link", f"{aks}-2", "--loss", "5%")
    try:
        report = Fleet(clusters.kubeconfig).probe_nodes(aks, namespace=NAMESPACE, count=200, interval="50ms")
    finally:
        clusters.meshkit("lab", "link", f"{aks}-2", "--loss", "0%")
    (fault,) = (fault for fault in report.faults if not fault.causes)
    assert (fault.nodes, fault.is_down, report.succeeded) == ((f"{aks}-2",), False, False)
    assert 0.05 < fault.loss < 0.15  # 5% in each direction


def test_cut_zone_is_named(clusters, aks):
    with cut(clusters, f"{aks}-b", f"{aks}-a"), cut(clusters, f"{aks}-b", f"{aks}-c"):
        (fault,) = read_faults(clusters, "matrix", "--by", "zone", "--count", "30", *select(aks))
    assert (fault["scope"], fault["name"], fault["is_down"]) == ("zone", f"{aks}-b", True)


def test_address_is_probed_with_expectations(clusters, aks):
    arguments = ("run", f"{aks}/{aks}-b", "kubernetes.default.svc:443", "--by", "node", "--count", "5", *select(aks))
    output = probe(clusters, *arguments, "--expect", "reachable, max<1us", code=1)
    assert f"✘ {aks}: {aks}-1, {aks}-2 and {aks}-3 to kubernetes.default.svc:443: expected max<1us" in output
    assert "expected reachable" not in output
    with pytest.raises(UsageError, match="not a node or a zone"):
        Fleet(clusters.kubeconfig).probe_nodes(f"{aks}/{aks}-4", namespace=NAMESPACE)


def test_agents_serve_no_stranger_and_disappear_after_a_kill(clusters, aks):
    def list_ready():
        pods = clusters.get(aks, "-n", NAMESPACE, "pods")["items"]
        return [each for each in pods if any(c["ready"] for c in each["status"].get("containerStatuses", ()))]

    wait(lambda: not list_objects(clusters, aks), "an empty namespace")
    with start(clusters, "probe", "matrix", "--by", "node", "--for", "1h", "--interval", "1s", *select(aks)):
        wait(lambda: len(list_ready()) == 3, "three agents")
        first, second, _ = list_ready()
        command = ("python3", "-c", STRANGER, second["status"]["podIP"])
        answers = clusters.kubectl(aks, "-n", NAMESPACE, "exec", first["metadata"]["name"], "--", *command)
        clusters.kubectl(aks, "drain", f"{aks}-1", "--dry-run=server", "--pod-selector", "app=meshkit-probe")
    assert answers.split() == ["404", "404", "501", "refused"]
    assert len(list_objects(clusters, aks, "pods")) == 3
    wait(lambda: not list_objects(clusters, aks), "an empty namespace")


def test_schedule_has_an_alert_and_a_page_that_name_the_node(clusters, aks, eks, tmp_path):
    options = select(aks, eks)
    file = tmp_path / "probes.yaml"
    file.write_text("probes: [{name: clouds, layers: all, every: 500ms, timeout: 2s}]")
    probe(clusters, "schedule", "-f", str(file), "--by", "node", "--via=public", "--yes", *options, code=0)
    wait(lambda: clusters.meshkit("probe", "results", "--by", "zone", *options, check=False).returncode == 0, "results")
    kube = KubeClient(aks, str(clusters.kubeconfig))
    (collector,) = kube.list_metadata("Pod", NAMESPACE, selector=COLLECTOR_SELECTOR)
    with (
        kube.forward(collector["name"], NAMESPACE, METRICS_PORT) as port,
        start_prometheus([create_job(port)], create_rules(), tmp_path) as prometheus,
        cut(clusters, f"{aks}-2", eks),
    ):
        summary = f"node {aks}-2 of {aks} loses 100% of the probes to {eks}"
        wait(lambda: prometheus.read_summaries("MeshProbeNodeFault") == [summary], "the alert")
        assert [fault["nodes"] for fault in read_faults(clusters, "results", "--by", "node", *options)] == [
            [f"{aks}-2"]
        ]
        check_page(clusters, options, tmp_path)
    probe(clusters, "schedule", "delete", "--purge", "--yes", *options, code=0)
    wait(lambda: not list_objects(clusters, aks), "an empty namespace")
    assert "mesh-probe" not in clusters.kubectl(
        aks, "get", "clusterroles,clusterrolebindings,priorityclasses", "-o", "name"
    )


def create_job(port):
    return {"job_name": "nodes", "static_configs": [{"targets": [f"127.0.0.1:{port}"]}]}


def create_rules():
    values = with_value(meshkit_values("mesh-probe"), "monitoring.prometheusRule.enabled", value=True)
    values = with_value(values, "monitoring.thresholds.down", "2s")
    return find(render("mesh-probe", values), "PrometheusRule", "mesh-probe")["spec"]


def check_page(clusters, options, folder):
    aks, eks = clusters.names
    with start(clusters, "ui", "--no-open", *options) as process, browser(folder / "profile") as chromium:
        show(chromium, process.stdout.readline().strip())
        wait(lambda: f"{aks}-2 can't reach {eks}" in chromium.run("return document.body.innerText"), "the problem")
        chromium.save_screenshot(folder / "overview.png")
        chromium.click(f'.verdict a[href="/cluster/{aks}"]')
        wait(lambda: chromium.run("return document.querySelector('#zones-and-nodes')?.innerText"), "the nodes")
        chromium.save_screenshot(folder / "cluster.png")
        marked = "return [...document.querySelectorAll('#zones-and-nodes td:has(> i.bad)')].map(td => td.innerText)"
        assert [text.split()[-1] for text in chromium.run(marked)] == [f"{aks}-b", f"{aks}-2"]


def test_tainted_node_is_tested_and_full_and_windows_nodes_are_listed(clusters, aks):
    """The scheduler would preempt the pod that fills the node."""
    labels = {"kubernetes.io/os": "windows"}
    windows = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "windows", "labels": labels}}
    low = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "low"}, "value": -100}
    filler = pod("filler", "sleep 3600", nodeName=f"{aks}-1", priorityClassName="low")
    filler["spec"]["containers"][0]["resources"] = {"requests": {"memory": str(get_free_bytes(clusters, f"{aks}-1"))}}
    try:
        clusters.apply(aks, "default", windows, low, filler)
        clusters.kubectl(aks, "taint", "node", f"{aks}-3", "dedicated=gpu:NoExecute", "dedicated=gpu:NoSchedule")
        report = Fleet(clusters.kubeconfig).probe_nodes(aks, "kubernetes.default.svc:443", namespace=NAMESPACE, count=5)
        assert clusters.get(aks, "-n", "default", "pod", "filler")["status"]["phase"] == "Running"
    finally:
        clusters.kubectl(aks, "taint", "node", f"{aks}-3", "dedicated-", check=False)
        clusters.kubectl(aks, "delete", "node/windows", "priorityclass/low", "pod/filler", "--now", check=False)
    untested = {node.name: node.untested for node in report.nodes[aks]}
    assert untested == {f"{aks}-1": "full", f"{aks}-2": "", f"{aks}-3": "", "windows": "not_linux"}
    assert report.is_complete


def get_free_bytes(clusters, node):
    """Return the memory that a node has left for requests."""
    aks = clusters.names[0]
    pods = clusters.get(aks, "pods", "-A", f"--field-selector=spec.nodeName={node}")["items"]
    requests = [c["resources"].get("requests", {}).get("memory", "0") for p in pods for c in p["spec"]["containers"]]
    allocatable = clusters.get(aks, "node", node)["status"]["allocatable"]["memory"]
    return int(parse_quantity(allocatable) - sum(map(parse_quantity, requests)))


def test_nodes_of_a_federation_probe_the_gateways(clusters, aks, eks):
    Mesh(clusters).federate()
    mesh = Fleet(clusters.kubeconfig, state_dir=clusters.state).mesh()
    with cut(clusters, f"{aks}-2", eks):
        (fault,) = (fault for fault in mesh.probe_nodes(aks, count=30).faults if not fault.causes)
    assert (fault.nodes, fault.targets) == ((f"{aks}-2",), (eks,))

    probe(clusters, "schedule", "--by", "zone", "--yes", code=0)
    wait(lambda: {(aks, eks), (eks, aks)} <= {(row.cluster, row.target) for row in mesh.node_results().rows}, "results")
    assert mesh.delete_probe_schedule()
    assert "mesh-probe-node" not in clusters.kubectl(aks, "get", "daemonsets,priorityclasses", "-A", "-o", "name")


def test_stopped_node_is_listed_and_its_pod_is_removed(clusters, aks):
    clusters.meshkit("lab", "stop", f"{aks}-3")
    done = clusters.meshkit("probe", "matrix", "--by", "node", "--count", "10", *select(aks), check=False)
    assert done.returncode in (1, 3), done.stderr  # DNS fails too while it has an endpoint on that node
    assert f"? {aks}: not tested: {aks}-3 (all of zone {aks}-c): " in done.stdout
    wait(lambda: not list_objects(clusters, aks), "an empty namespace")
