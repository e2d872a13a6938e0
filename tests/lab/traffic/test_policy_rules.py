"""Test which connections NetworkPolicies allow. integration/lab/test_policies.py tests the rules with packets."""

from __future__ import annotations

import json
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from meshkit.lab.topology import Cluster, Node
from meshkit.lab.traffic import policy_rules
from meshkit.lab.traffic.policy_rules import Pod, Sandboxes, find_pods

PODS = {
    "web": Pod("10.151.0.2", "shop", {"app": "web", "tier": "front"}, {("tcp", "http"): 8080}),
    "db": Pod("10.151.0.3", "shop", {"app": "db"}, {("tcp", "http"): 9090, ("udp", "stats"): 8125}),
    "other-web": Pod("10.151.0.4", "blog", {"app": "web"}, {}),
    "scraper": Pod("10.151.0.5", "monitoring", {}, {}),
}
ADDRESSES = {name: pod.address for name, pod in PODS.items()} | {"outside": "10.99.2.1"}
NAMESPACES = {"shop": {"team": "a"}, "blog": {"team": "b"}, "monitoring": {}}
WEB = {"matchLabels": {"app": "web"}}


def create_cluster(*specs: dict[str, Any]) -> policy_rules.Cluster:
    """Return a cluster with policies in the namespace shop. By default, they select all pods for ingress."""
    made = [{"metadata": {"namespace": "shop"}, "spec": {"policyTypes": ["Ingress"]} | spec} for spec in specs]
    return policy_rules.Cluster(made, list(PODS.values()), NAMESPACES)


def is_allowed(cluster: policy_rules.Cluster, source: str, target: str, port: int = 80, protocol: str = "tcp") -> bool:
    """Return whether both the source's and the target's policies allow a connection."""

    def passes(direction: str, own: str, peer: str) -> bool:
        result = policy_rules.evaluate(cluster, direction)
        return own not in result.isolated or any(
            own in rule.pods
            and any(IPv4Address(peer) in network for network in rule.peers)
            and (not rule.ports or (rule.ports.protocol == protocol and rule.ports.first <= port <= rule.ports.last))
            for rule in result.allowances
        )

    a, b = ADDRESSES.get(source, source), ADDRESSES.get(target, target)
    return passes(policy_rules.EGRESS, a, b) and passes(policy_rules.INGRESS, b, a)


def teams(operator: str, *values: str) -> dict[str, Any]:
    """Return a peer that selects namespaces by their label ``team``."""
    return {"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": operator, "values": list(values)}]}}


@pytest.mark.parametrize(
    ("peers", "allowed"),
    [
        ([], "web other-web scraper outside"),
        ([{"podSelector": {}}], "web"),
        ([{"podSelector": {"matchLabels": {"app": "web", "tier": "back"}}}], ""),
        ([{"namespaceSelector": {}}], "web other-web scraper"),
        ([{"namespaceSelector": {}, "podSelector": WEB}], "web other-web"),
        ([teams("DoesNotExist") | {"podSelector": WEB}], ""),
        ([teams("DoesNotExist"), {"podSelector": WEB}], "web scraper"),
        ([teams("Exists")], "web other-web"),
        ([teams("In", "b", "c")], "other-web"),
        ([teams("NotIn", "b")], "web scraper"),
        ([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.151.0.4/31"]}}], "web outside"),
        ([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.151.0.0/16", "10.151.0.0/24"]}}], "outside"),
        ([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.99.0.0/16"]}}, {"podSelector": WEB}], " ".join(PODS)),
        ([{"ipBlock": {"cidr": "010.099.2.7/24"}}], "outside"),
        ([{"ipBlock": {"cidr": "::/0"}}], ""),
    ],
)
def test_peers_select_sources_and_targets(peers: list[dict[str, Any]], allowed: str) -> None:
    others, expected = ADDRESSES.keys() - {"db"}, set(allowed.split()) - {"db"}
    ingress = create_cluster({"ingress": [{"from": peers}]})
    egress = create_cluster({"policyTypes": ["Egress"], "egress": [{"to": peers}]})
    assert {name for name in others if is_allowed(ingress, name, "db")} == expected
    assert {name for name in others if is_allowed(egress, "db", name)} == expected


@pytest.mark.parametrize(
    ("port", "allowed"),
    [
        ({"protocol": "TCP", "port": 8080}, {("tcp", 8080)}),
        ({"protocol": "TCP", "port": 8080, "endPort": 8125}, {("tcp", 8080), ("tcp", 8125)}),
        ({"protocol": "UDP"}, {("udp", 8080), ("udp", 8125), ("udp", 9090)}),
        ({"protocol": "TCP", "port": "http"}, {("tcp", 9090)}),
        ({"protocol": "UDP", "port": "stats"}, {("udp", 8125)}),
        ({"protocol": "TCP", "port": "stats"}, set()),
    ],
)
@pytest.mark.parametrize("direction", [policy_rules.INGRESS, policy_rules.EGRESS])
def test_ports_are_those_of_target(direction: str, port: dict[str, Any], allowed: set[tuple[str, int]]) -> None:
    cluster = create_cluster({"policyTypes": [direction.capitalize()], direction: [{"ports": [port]}]})
    tried = [(protocol, number) for protocol in ("tcp", "udp") for number in (8080, 8125, 9090)]
    assert {(protocol, n) for protocol, n in tried if is_allowed(cluster, "web", "db", n, protocol)} == allowed


def test_port_limit_counts_ranges_once_and_for_each_peer() -> None:
    for_web = {"from": [{"podSelector": WEB}], "ports": [{"protocol": "TCP", "port": port} for port in (1, 1, 2, 3)]}
    for_scraper = {"from": [teams("DoesNotExist")], "ports": [{"protocol": "TCP", "port": 3}]}
    for_all = {"ports": [{"protocol": "TCP", "port": 5, "endPort": 7}]}
    unlimited = create_cluster({"ingress": [for_web, for_scraper]}, {"ingress": [for_all]})
    limited = replace(unlimited, port_limit=3)
    assert is_allowed(unlimited, "web", "db", 3)
    assert [port for port in range(9) if is_allowed(limited, "web", "db", port)] == [1, 2, 5, 6, 7]
    assert [port for port in range(9) if is_allowed(limited, "scraper", "db", port)] == [3, 5, 6, 7]


def test_named_egress_port_applies_only_to_peers() -> None:
    rule = {"to": [{"podSelector": WEB}], "ports": [{"protocol": "TCP", "port": "http"}]}
    assert not is_allowed(create_cluster({"policyTypes": ["Egress"], "egress": [rule]}), "web", "db", 9090)


def test_policy_isolates_only_its_pods_in_its_directions() -> None:
    cluster = create_cluster({"podSelector": WEB, "egress": [{"to": [{"podSelector": WEB}]}]})
    assert [name for name in PODS if not is_allowed(cluster, "outside", name)] == ["web"]
    assert is_allowed(cluster, "web", "outside")


def test_policies_add_up_and_both_ends_must_allow() -> None:
    deny, allow = {"policyTypes": ["Ingress", "Egress"]}, {"ingress": [{}]}
    assert is_allowed(create_cluster(deny, allow), "scraper", "db")
    assert not is_allowed(create_cluster(deny, allow), "web", "db")


def test_unknown_pods_are_blocked_only_in_directions_with_policies() -> None:
    node = Node(Cluster("aks", 1))
    chains = policy_rules.create_chains(node, create_cluster({"podSelector": WEB}))
    assert chains[policy_rules.INGRESS] == [
        "ip daddr { 10.151.0.3, 10.151.0.4, 10.151.0.5 } return",
        "ip daddr 10.151.0.0/24 drop",
    ]
    assert chains[policy_rules.EGRESS] == []
    assert policy_rules.create_chains(node, create_cluster()) == {}


def pod(name: str, status: dict[str, str], **spec: Any) -> dict[str, Any]:
    """Return a pod whose UID and namespace are its name."""
    return {"metadata": {"uid": name, "namespace": name}, "spec": {"containers": []} | spec, "status": status}


def test_only_running_pods_in_pod_network_have_addresses() -> None:
    manifests = [
        pod("running", {"phase": "Running", "podIP": "10.151.0.2"}),
        pod("done", {"phase": "Succeeded", "podIP": "10.151.0.2"}),
        pod("host", {"phase": "Running", "podIP": "10.99.1.1"}, hostNetwork=True),
        pod("pending", {"phase": "Pending"}),
    ]
    assert [(found.namespace, found.address) for found in find_pods(manifests, {})] == [("running", "10.151.0.2")]


def test_sandbox_overrides_outdated_status() -> None:
    manifests = [pod("old", {"podIP": "10.151.0.2"}), pod("new", {})]
    found = find_pods(manifests, {"10.151.0.2": "new", "10.151.0.3": "deleted"})
    assert [(each.namespace, each.address) for each in found] == [("new", "10.151.0.2")]


def test_named_ports_include_native_sidecars() -> None:
    def container(name: str, **more: str) -> dict[str, Any]:
        ports = [{"name": name, "protocol": "TCP", "containerPort": 80}, {"protocol": "UDP", "containerPort": 53}]
        return {"ports": ports, **more}

    first = [container("init"), container("sidecar", restartPolicy="Always")]
    (found,) = find_pods([pod("web", {"podIP": "10.151.0.2"}, containers=[container("app")], initContainers=first)], {})
    assert found.named_ports == {("tcp", "app"): 80, ("tcp", "sidecar"): 80}


def test_sandboxes_follow_files_of_containerd(tmp_path: Path) -> None:
    file = tmp_path / "results" / "pod-1daedbc5-eth0"
    text = json.dumps({"cniArgs": [["K8S_POD_UID", "web"]], "result": {"ips": [{"address": "10.151.0.2/24"}]}})
    sandboxes = Sandboxes(file.parent)
    assert sandboxes.read() == {}
    file.parent.mkdir()
    file.write_text(text[:20])
    assert sandboxes.read() == {}
    file.write_text(text)
    assert sandboxes.read() == {"10.151.0.2": "web"}
    file.unlink()
    assert sandboxes.read() == {}
