"""Test that lab clusters enforce NetworkPolicies, with real packets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import pytest
from lab_clusters import FIRST, SECOND, WEB_PORT, Lab, pod, service, web

from meshkit.lab import cluster_registry
from meshkit.lab.lab_processes import wait_until

pytestmark = pytest.mark.lab

HOME, AWAY = "policies-home", "policies-away"
CLIENTS = {"friend": (FIRST, HOME), "stranger": (FIRST, AWAY), "remote": (SECOND, AWAY)}
OTHER_PORT, BALANCER_PORT = 8090, 8084
WEB = {"matchLabels": {"app": "web"}}
TIMEOUT_S = 120
Verdicts = Mapping[tuple[str, str], bool]
"""Whether each client can connect to each target."""


@dataclass(frozen=True)
class Network:
    """A server, clients, and a shell command for each target that fails if packets are dropped."""

    lab: Lab
    targets: dict[str, str]

    def set_policy(self, spec: dict[str, Any]) -> None:
        """Replace the policy in the namespace of the server and of the client ``friend``."""
        kind = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
        self.lab.apply(FIRST, HOME, {**kind, "metadata": {"name": "test"}, "spec": spec})

    def connect(self, client: str, targets: list[str]) -> Verdicts:
        """Try all targets at the same time."""
        context, namespace = CLIENTS[client]
        script = "".join(f"({self.targets[name]} >/dev/null && echo {name}) & " for name in targets) + "wait"
        reached = self.lab.kubectl(context, "-n", namespace, "exec", client, "--", "sh", "-c", script).split()
        return {(client, name): name in reached for name in targets}

    def expect(self, expected: Verdicts) -> None:
        """Wait until all connections have the expected result."""

        def is_enforced() -> bool:
            found: dict[tuple[str, str], bool] = {}
            for client in dict.fromkeys(client for client, _ in expected):
                found |= self.connect(client, [target for source, target in expected if source == client])
            print(found)  # noqa: T201 - for the report of a failed test
            return found == expected

        wait_until(is_enforced, TIMEOUT_S, str(expected))


@pytest.fixture(scope="module")
def network(lab: Lab) -> Iterator[Network]:
    """Start the pods. The firewall is off, because it would drop UDP."""
    server = web()
    container = server["spec"]["containers"][0]
    container["command"][-1] = f"httpd -p {OTHER_PORT}; {container['command'][-1]}"
    container["ports"] = [{"name": "http", "containerPort": WEB_PORT}]
    for client, (context, namespace) in CLIENTS.items():
        lab.kubectl(context, "create", "namespace", namespace)
        lab.apply(context, namespace, pod(client, "exec sleep 3600"))
    lab.apply(FIRST, HOME, server, service("web", "LoadBalancer", BALANCER_PORT))
    address = lab.get(FIRST, "-n", HOME, "pod", "web")["status"]["podIP"]
    node = cluster_registry.find(FIRST)
    urls = {
        "pod": f"{address}:{WEB_PORT}",
        "other-port": f"{address}:{OTHER_PORT}",
        "service": f"{lab.get(FIRST, '-n', HOME, 'service', 'web')['spec']['clusterIP']}:{BALANCER_PORT}",
        "balancer": f"{node.address}:{BALANCER_PORT}",
        "api-server": f"{node.service_prefix}.0.1:443",
    }
    targets = {name: f"curl -s --connect-timeout 1 http://{url}/" for name, url in urls.items()}
    targets["udp"] = f"nslookup -timeout=1 -type=a example.test {address}:{WEB_PORT} 2>&1 | grep refused"
    with lab.switched("--no-firewall", names=[FIRST]):
        yield Network(lab, targets)
    for context, namespace in CLIENTS.values():
        lab.kubectl(context, "delete", "namespace", namespace, "--wait=false")


def test_ingress_allows_only_selected_pods_on_named_port(network: Network) -> None:
    rule = {"from": [{"podSelector": {}}], "ports": [{"port": "http"}]}
    network.set_policy({"podSelector": WEB, "ingress": [rule]})
    allowed = dict.fromkeys([("friend", "pod"), ("friend", "service")], True)
    denied = [("friend", "other-port"), ("friend", "udp"), ("stranger", "pod"), ("stranger", "service")]
    network.expect(allowed | dict.fromkeys([*denied, ("remote", "balancer")], False))


def test_ingress_follows_namespace_labels_port_ranges_and_ip_blocks(network: Network) -> None:
    node = cluster_registry.find(FIRST)
    team = {"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "Exists"}]}}
    rules = [
        {"from": [team], "ports": [{"port": WEB_PORT + 1, "endPort": OTHER_PORT}, {"protocol": "UDP"}]},
        {"from": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": [node.pod_cidr]}}]},
    ]
    network.set_policy({"podSelector": WEB, "ingress": rules})
    network.expect({("remote", "balancer"): True, ("friend", "pod"): False, ("stranger", "other-port"): False})
    network.lab.kubectl(FIRST, "label", "namespace", AWAY, "team=shop")
    network.expect({("stranger", "other-port"): True, ("stranger", "udp"): True, ("stranger", "pod"): False})


def test_egress_applies_to_pod_behind_service_and_to_api_server(network: Network) -> None:
    rule = {"to": [{"podSelector": WEB}], "ports": [{"port": "http"}]}
    network.set_policy({"podSelector": {"matchLabels": {"app": "friend"}}, "policyTypes": ["Egress"], "egress": [rule]})
    allowed = dict.fromkeys([("friend", "service"), ("stranger", "other-port"), ("stranger", "api-server")], True)
    network.expect(allowed | {("friend", "other-port"): False, ("friend", "api-server"): False})


def test_new_pod_is_isolated_from_its_start_and_node_reaches_it(network: Network) -> None:
    """The pod's first action is a request to the API server. It becomes ready only if the kubelet's probe passes."""
    network.set_policy({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]})
    network.expect({("friend", "api-server"): False, ("stranger", "pod"): False})
    late = web()
    late["metadata"] = {"name": "late"}
    command = late["spec"]["containers"][0]["command"]
    command[-1] = f"{network.targets['api-server']}; echo exit $?; {command[-1]}"
    network.lab.apply(FIRST, HOME, late)
    assert network.lab.kubectl(FIRST, "-n", HOME, "logs", "late").splitlines()[0] == "exit 28"
    network.lab.kubectl(FIRST, "-n", HOME, "delete", "networkpolicy", "test")
    network.expect({("friend", "api-server"): True, ("stranger", "pod"): True})
