"""Test that a trace without a federation names the node, the pod or the DNS server that the lab cuts off."""

from __future__ import annotations

import json
from contextlib import contextmanager

import pytest
from lab_clusters import WEB_PORT, pod, service, web

from meshkit.lab import cluster_registry, lab_network
from meshkit.lab.lab_processes import run

pytestmark = pytest.mark.lab
PORT = 18_090


def create(zoned, at, manifest, name="", node=""):
    manifest["metadata"]["name"] = name = name or manifest["metadata"]["name"]
    manifest["spec"] |= {"nodeName": node} if node else {}
    zoned.kubectl(at, "create", "-f", "-", text=json.dumps(manifest))
    if manifest["kind"] == "Pod":
        zoned.kubectl(at, "wait", "--for=condition=Ready", f"pod/{name}", "--timeout=3m")


@pytest.fixture(scope="module")
def aks(zoned):
    """Return a cluster with a client on its third node, and with a web server and a DNS server on both other nodes."""
    aks, eks = zoned.names
    for at in zoned.names:
        zoned.kubectl(at, "wait", "--for=create", "serviceaccount/default", "--timeout=3m")
    create(zoned, aks, service("web", "ClusterIP", WEB_PORT))
    create(zoned, eks, service("web", "LoadBalancer", PORT))
    create(zoned, eks, web())
    template = zoned.get(aks, "-n", "kube-system", "deployment/coredns")["spec"]["template"]
    for number in (1, 2):
        create(zoned, aks, web(), f"web-{number}", f"{aks}-{number}")
        metadata = {"namespace": "kube-system", "labels": template["metadata"]["labels"], "name": f"dns-{number}"}
        spec = template["spec"] | {"nodeName": f"{aks}-{number}"}
        manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        zoned.kubectl(aks, "create", "-f", "-", text=json.dumps(manifest))
    zoned.kubectl(aks, "-n", "kube-system", "delete", "deployment/coredns", "--cascade=foreground")
    zoned.kubectl(aks, "-n", "kube-system", "wait", "--for=condition=Ready", "pods", "--all", "--timeout=3m")
    create(zoned, aks, pod("client", "sleep 9999"), node=f"{aks}-3")
    return aks


@contextmanager
def cut(zoned, *ends):
    zoned.meshkit("lab", "cut", *ends)
    try:
        yield
    finally:
        zoned.meshkit("lab", "heal", *ends)


def trace(zoned, destination):
    source = f"{zoned.names[0]}/default/client"
    return json.loads(zoned.meshkit("trace", source, destination, "--yes", "-o", "json", check=False).stdout)


def test_node_without_path_to_other_cluster_is_named(zoned, aks):
    eks = zoned.names[1]
    with cut(zoned, f"{aks}-3", eks):
        found = trace(zoned, f"{eks}/default/web")
    assert (found["verdict"], found["first_broken"], found["cause"]["code"]) == ("broken", "network", "works_elsewhere")
    assert f"only from node {aks}-3" in found["cause"]["evidence"]
    with cut(zoned, aks, eks):
        found = trace(zoned, f"{eks}/default/web")
    assert found["verdict"] == "unknown"
    assert ["only from outside the destination's cluster" in each for each in found["differences"]] == [True]
    assert not zoned.get(aks, "jobs")["items"] + zoned.get(eks, "jobs")["items"]


def test_cut_between_two_nodes_names_both_and_the_dns_pod(zoned, aks):
    with cut(zoned, f"{aks}-3", f"{aks}-2"):
        found = trace(zoned, f"http://web.default.svc.cluster.local:{WEB_PORT}")
    differences = "\n".join(found["differences"])
    assert found["verdict"] == "degraded"
    assert f"fail only at pod web-2, the only endpoint on node {aks}-2" in differences
    assert f"requests to pod web-2 fail only from node {aks}-3" in differences
    assert "lookups fail only at DNS pod dns-2" in differences


def test_firewall_between_nodes_is_not_blamed_on_pod(zoned, aks):
    nft = (*lab_network.enter(cluster_registry.find(aks).nodes[1]), "nft")
    chain = f"chain c {{ type filter hook forward priority -150; iifname eth0 tcp dport {WEB_PORT} drop; }}"
    run(*nft, "-f", "-", text=f"table ip fault {{\n{chain}\n}}\n")
    try:
        found = trace(zoned, f"http://web:{WEB_PORT}")
    finally:
        run(*nft, "delete", "table", "ip", "fault")
    assert (found["first_broken"], found["cause"]["code"]) == ("network", "blocked_between_nodes"), found
    assert f"from its node {aks}-2, but not from node {aks}-3" in found["cause"]["evidence"]
    assert found["cause"]["fix"].startswith(f"allow TCP port {WEB_PORT} between the nodes")
