"""Test lab clusters with several nodes: their network, load balancers, volumes, links and power."""

from __future__ import annotations

import json
import re

import pytest
from lab_clusters import WEB_PORT, pod

from meshkit.base.kubernetes import has_condition
from meshkit.lab import cluster_registry, lab_network, lab_processes
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

NAMESPACE = "default"
TIMEOUT_S = 180
SERVER = f"""mkdir -p /tmp/www/cgi-bin && cd /tmp/www && hostname > index.html &&
printf '#!/bin/sh\\necho\\necho $REMOTE_ADDR\\n' > cgi-bin/peer && chmod +x cgi-bin/peer &&
exec httpd -f -p 0.0.0.0:{WEB_PORT}"""
LOCAL_PORT = 8001
CLUSTER_PORT = 8002


@pytest.fixture(scope="module")
def cluster(zoned):
    """Return the cluster with three nodes. Node K runs the pod web-K, and two load balancers lead to the pods."""
    found = cluster_registry.find(zoned.names[0])
    pods = [pod(f"web-{node.number}", SERVER, nodeName=node.name) for node in found.nodes]
    for each in pods:
        each["metadata"]["labels"]["role"] = "web"
    services = [
        create_balancer("local", LOCAL_PORT, "Local"),
        create_balancer("cluster", CLUSTER_PORT, "Cluster"),
    ]
    zoned.apply(found.name, NAMESPACE, *pods, *services)
    return found


@pytest.fixture(scope="module")
def other(zoned):
    return cluster_registry.find(zoned.names[1])


def create_balancer(name, port, policy):
    ports = [{"port": port, "targetPort": WEB_PORT}]
    spec = {"type": "LoadBalancer", "selector": {"role": "web"}, "ports": ports, "externalTrafficPolicy": policy}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def get(source, address, port=WEB_PORT, path=""):
    """Return the response to a request from a cluster's or node's namespace, or curl's exit code."""
    curl = ("curl", "--silent", "--noproxy", "*", "--max-time", "2", "--write-out", "%{onerror}%{exitcode}")
    return lab_processes.run(*lab_network.enter(source), *curl, f"http://{address}:{port}/{path}", check=False).strip()


def read_address(zoned, cluster, name):
    return zoned.get(cluster.name, "pod", name)["status"]["podIP"]


def get_from_pod(zoned, cluster, name, url):
    return zoned.kubectl(cluster.name, "exec", name, "--", "curl", "-sm2", url, check=False).strip()


def wait_for_responses(source, cluster, port, expected):
    def is_expected():
        return {get(source, cluster.address, port) for _ in range(20)} == expected

    wait_until(is_expected, TIMEOUT_S, f"responses of exactly {expected}")


def test_nodes_are_ready_in_three_zones(zoned, cluster):
    nodes = zoned.get(cluster.name, "nodes")["items"]

    assert [node["metadata"]["labels"]["topology.kubernetes.io/zone"] for node in nodes] == [
        f"{cluster.name}-{letter}" for letter in "abc"
    ]
    assert all(node["spec"]["providerID"].startswith("meshkit-lab://") for node in nodes)
    assert all(has_condition(node, "Ready") for node in nodes)
    assert [node["spec"]["podCIDR"] for node in nodes] == [node.pod_cidr for node in cluster.nodes]


def test_pod_on_another_node_sees_the_address_of_the_client_pod(zoned, cluster):
    url = f"http://{read_address(zoned, cluster, 'web-2')}:{WEB_PORT}/cgi-bin/peer"

    assert get_from_pod(zoned, cluster, "web-1", url) == read_address(zoned, cluster, "web-1")


def test_local_load_balancer_uses_all_nodes_and_keeps_the_client_address(cluster, other):
    wait_for_responses(other, cluster, LOCAL_PORT, {"web-1", "web-2", "web-3"})

    assert get(other, cluster.address, LOCAL_PORT, "cgi-bin/peer") == other.address


def test_policy_applies_between_nodes(zoned, cluster):
    rule = {"from": [{"podSelector": {"matchLabels": {"app": "web-1"}}}]}
    spec = {"podSelector": {"matchLabels": {"app": "web-2"}}, "ingress": [rule]}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "one"}, "spec": spec}
    url = f"http://{read_address(zoned, cluster, 'web-2')}:{WEB_PORT}/"
    zoned.apply(cluster.name, NAMESPACE, policy)
    try:
        wait_until(lambda: not get_from_pod(zoned, cluster, "web-3", url), TIMEOUT_S, "the policy")

        assert get_from_pod(zoned, cluster, "web-1", url) == "web-2"
    finally:
        zoned.kubectl(cluster.name, "delete", "networkpolicy", "one")


def test_volume_stays_in_the_zone_of_its_first_pod(zoned, cluster):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec}
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    selector = {"kubernetes.io/hostname": cluster.nodes[2].name}
    zoned.apply(cluster.name, NAMESPACE, claim, pod("first", "sleep 1d", volumes=volumes, nodeSelector=selector))

    zoned.apply(cluster.name, NAMESPACE, *(pod(f"next-{n}", "sleep 1d", volumes=volumes) for n in range(3)))

    assert {zoned.get(cluster.name, "pod", f"next-{n}")["spec"]["nodeName"] for n in range(3)} == {
        cluster.nodes[2].name
    }


def test_cut_between_a_node_and_another_cluster_spares_other_paths(zoned, cluster, other):
    first, second, _ = cluster.nodes
    zoned.meshkit("lab", "cut", second.name, other.name)
    try:
        assert get(second, other.address, 1) == "28"
        assert get(first, other.address, 1) == "7"
        assert get(first, read_address(zoned, cluster, "web-2")) == "web-2"
    finally:
        zoned.meshkit("lab", "heal", second.name, other.name)

    assert get(second, other.address, 1) == "7"
    links = json.loads(zoned.meshkit("lab", "status", "-o", "json").stdout)["links"]
    assert second.name not in {link["from"] for link in links}


def test_link_between_zones_has_its_delay(zoned, cluster):
    first, second, third = cluster.nodes
    zoned.meshkit("lab", "link", first.zone, second.zone, "--delay", "50ms")
    try:
        times_ms = {
            target: float(
                re.findall(
                    r"= ([\d.]+)/", lab_processes.run(*lab_network.enter(first), "ping", "-c5", "-i0.2", target)
                )[0]
            )
            for target in (second.address, third.address)
        }
    finally:
        zoned.meshkit("lab", "link", first.zone, second.zone, "--delay", "0ms")

    assert times_ms[third.address] < 100 <= times_ms[second.address] < 200


def test_stopped_node_is_silent_until_it_starts_with_its_pods(zoned, cluster, other):
    node = cluster.nodes[1]
    address = read_address(zoned, cluster, "web-2")

    zoned.meshkit("lab", "stop", node.zone)

    assert lab_processes.list_processes(node.name) == ()
    assert (get(cluster.nodes[0], address), get(cluster.nodes[0], node.address)) == ("28", "28")
    wait_for_responses(other, cluster, LOCAL_PORT, {"web-1", "web-3"})
    wait_until(lambda: not has_condition(zoned.get(cluster.name, "node", node.name), "Ready"), TIMEOUT_S, "NotReady")
    wait_for_responses(other, cluster, CLUSTER_PORT, {"web-1", "web-3"})
    assert "was already running" in zoned.meshkit("lab", "up", cluster.name).stderr
    assert re.search(rf"{node.name} .* stopped", zoned.meshkit("lab", "status").stdout)

    zoned.meshkit("lab", "start", node.name)

    wait_for_responses(other, cluster, LOCAL_PORT, {"web-1", "web-2", "web-3"})


def test_up_adds_a_node_and_down_leaves_nothing(zoned, cluster):
    zoned.meshkit("lab", "up", cluster.name, "--nodes", "4")
    nodes = cluster_registry.find(cluster.name).nodes

    assert get(nodes[3], read_address(zoned, cluster, "web-1")) == "web-1"

    zoned.meshkit("lab", "down", cluster.name)

    assert [node.name for node in nodes if lab_network.exists(node) or lab_processes.list_processes(node.name)] == []
    assert not cluster.folder.exists()
