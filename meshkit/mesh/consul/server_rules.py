"""Create the rules of the NetworkPolicy that admits the clients of Consul's servers.

Any team can give its pods any label. So a rule names namespaces where it can, and labels only narrow it further.
Consul's own namespace is trusted as a whole, because its pods can mount the tokens. Kubelets and port forwards need no
rule. The rules also cover Raft, gossip and DNS, because a policy closes all ports that no policy opens.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.consul import common_values
from meshkit.mesh.consul.consul_names import DNS_PORT, HTTPS_PORT, OFFICIAL_GRPC_PORT

SERVER_LABELS = {"app": "consul", "component": "server"}
LIGHT_GRPC_PORT = 8503
RPC_PORT = 8300
LAN_PORT = 8301
WAN_PORT = 8302

INJECTED_LABELS = (
    {"consul.hashicorp.com/connect-inject-status": "injected"},
    {"gateway.consul.hashicorp.com/managed": "true"},
)
"""The labels of the official chart's sidecars and API gateways.

Both need the HTTPS port too, because their init container reads the catalog (connect-init in consul-k8s).
"""

OUTSIDE_AGENTS = (
    "server.exposeGossipAndRPCPorts",
    "server.exposeService.enabled",
    "client.exposeGossipPorts",
    "client.hostNetwork",
)
"""The official chart's values for agents that don't connect from a pod's address."""


def create_for_light_chart(datacenter: Datacenter) -> list[Manifest] | None:
    """Return the rules that the chart's own policy has too, or None if the user has turned that policy off."""
    if get_value(datacenter.values, "networkPolicies.enabled") is False:
        return None
    return [
        {"from": [_select_pods({})], "ports": _list_ports(HTTPS_PORT, LIGHT_GRPC_PORT)},
        # A gateway that drains has no label "component".
        {"from": [_select_pods({"app": "consul"})], "ports": _list_ports(RPC_PORT)},
        {"from": [_select_pods(SERVER_LABELS)], "ports": _list_ports(LAN_PORT, WAN_PORT, with_udp=True)},
        {"from": [{"namespaceSelector": {}}], "ports": _list_ports(DNS_PORT, with_udp=True)},
    ]


def create_for_official_chart(datacenter: Datacenter) -> list[Manifest]:
    """Return the rules for the chart's components, its sidecars, and what the user's values turn on."""
    rules: list[Manifest] = [
        {"from": [_select_pods({})]},
        {"ports": _list_ports(DNS_PORT, with_udp=True)},  # Cloud DNS sends queries from outside the cluster
    ]
    if injected := list(_select_injected(datacenter)):
        rules.append({"from": injected, "ports": _list_ports(HTTPS_PORT, OFFICIAL_GRPC_PORT)})
    if common_values.has_metrics_value(datacenter, "enabled") and common_values.has_metrics_value(
        datacenter, "enableAgentMetrics"
    ):
        given = get_value(datacenter.probe, "monitoring.namespaces")
        scrapers = ["kube-system", *(["monitoring"] if given is None else given)]
        rules.append({"from": [_select_namespaces(scrapers)], "ports": _list_ports(HTTPS_PORT)})
    if any(get_value(datacenter.values, path) is True for path in OUTSIDE_AGENTS):
        lan_port = get_value(datacenter.values, "server.ports.serflan.port") or LAN_PORT
        rules.append({"ports": [*_list_ports(RPC_PORT), *_list_ports(lan_port, WAN_PORT, with_udp=True)]})
    return rules


def create_for_proxies(namespaces: Sequence[str]) -> list[Manifest]:
    """Return the rule for the proxies of exposures in these namespaces, or nothing if there are none."""
    if not namespaces:
        return []
    return [{"from": [_select_namespaces(namespaces) | _select_pods(PROXY_LABELS)], "ports": _list_ports(HTTPS_PORT)}]


def _select_injected(datacenter: Datacenter) -> Iterator[Manifest]:
    """Yield the sidecars and API gateways of the namespaces in which the user allows injection."""
    allowed = get_value(datacenter.values, "connectInject.k8sAllowNamespaces")
    is_open = not isinstance(allowed, list) or "*" in allowed
    if is_open or allowed:
        namespaces: Manifest = {"namespaceSelector": {}} if is_open else _select_namespaces(allowed)
        for labels in INJECTED_LABELS:
            yield namespaces | _select_pods(labels)


def _select_pods(labels: Mapping[str, str]) -> Manifest:
    return {"podSelector": {"matchLabels": dict(labels)} if labels else {}}


def _select_namespaces(names: Iterable[str]) -> Manifest:
    """Select by a label that the API server sets, and that nobody can change."""
    expression = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": sorted({*map(str, names)})}
    return {"namespaceSelector": {"matchExpressions": [expression]}}


def _list_ports(*numbers: int, with_udp: bool = False) -> list[Manifest]:
    protocols = ("TCP", "UDP") if with_udp else ("TCP",)
    return [{"port": number, "protocol": protocol} for number in numbers for protocol in protocols]
