"""Create the nftables rules with which a lab cluster's network behaves like that of a cloud.

The firewall has the default security groups of terraform-aws-modules/terraform-aws-eks. Its ports are from the module's
node_groups.tf, and private GKE clusters allow only 443 and 10250 of them. Routed pods keep their addresses between
clusters, as with a VPN or network peering. In a strict cluster, DNS queries go to the cache on the pod's node.

A strict cluster also has a NAT gateway. A node has a fixed number of ports for each destination address and port. A new
connection takes the first free one, and keeps its number as the connection's mark. Without a free port, its packets are
dropped. The rules only count, because Linux's own NAT reuses the ports of closed connections when it runs short.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence

from meshkit.lab import component_configs, lab_api, lab_network
from meshkit.lab.lab_processes import run
from meshkit.lab.strict import strict_profile
from meshkit.lab.topology import HOST_ADDRESS, POD_RANGES, Cluster, Node
from meshkit.lab.traffic.nftables import Chains, format_set
from meshkit.lab.traffic.policy_rules import Pod, accept_own_packets
from meshkit.lab.traffic.traffic_settings import Settings
from meshkit.lab.wan.tun_devices import CLUSTERS, DEVICE, POD_TABLE

TCP_PORTS = (443, 4443, 6443, 8443, 9443, 10250, 10251)
"""Ports on which the API server may connect to the node and to pods."""

UDP_PORTS = (53,)
"""UDP ports that are open between nodes. The lab treats each pod as if it had its own node."""

API_SERVER_GROUP = 64_430
"""ID of the Unix group of the API server's process. It tells the API server's packets from the kubelet's."""

DROP = "ct direction original drop"


def create_api_firewall(cluster: Cluster, settings: Settings) -> Chains:
    """Return the rules for the API server. They drop packets without a response, also those of existing connections."""
    if not settings.firewall:
        return {}
    openings = settings.openings
    tcp = format_set((*TCP_PORTS, *openings.tcp_ports))
    targets = format_set((cluster.pod_cidr, cluster.node_cidr))
    # The direction can't identify responses here. It is wrong for watches that began before Linux tracked connections.
    from_api_server = f"meta skgid {API_SERVER_GROUP} tcp sport != {lab_api.PORT}"
    return {
        "output": [f"{from_api_server} ip daddr {targets} tcp dport != {tcp} drop"],
        "input": [] if openings.api_server else [f"iifname {DEVICE} tcp dport {lab_api.PORT} {DROP}"],
    }


def create_pod_firewall(node: Node, settings: Settings, running: Sequence[Pod]) -> Chains:
    """Return the rules for packets between pods."""
    if not settings.firewall:
        return {}
    pods = node.cluster.pod_cidr
    udp = format_set((*UDP_PORTS, *settings.openings.udp_ports))
    return {"forward": [*accept_own_packets(running), f"ip saddr {pods} ip daddr {pods} udp dport != {udp} {DROP}"]}


ROUTING_RULE = ("priority", "40000", "lookup", POD_TABLE)
"""The routing rule. It follows the main table, which has the route to the cluster's own pods."""


def create_pod_routing(cluster: Cluster, settings: Settings) -> Chains:
    """Return rules that keep the source addresses of pods, or rules that keep other clusters from reaching pods."""
    if not settings.routed_pods:
        return {"nat_prerouting": [f"iifname {DEVICE} ip daddr {cluster.pod_cidr} drop"]}
    # Linux translates a connection only once, so the network plugin's masquerading no longer applies.
    between_pods = f"ip saddr {cluster.pod_cidr} ip daddr {format_set(POD_RANGES)}"
    return {"nat_postrouting": [f"oifname {DEVICE} {between_pods} snat to ip saddr"]}


def create_masquerading(node: Node, settings: Settings) -> Chains:
    """Return rules that give packets from pods the address of their node, unless the destination has a route back."""
    if not node.cluster.has_zones:
        return {}  # the network plugin does this
    routed = format_set(POD_RANGES if settings.routed_pods else (node.cluster.pod_cidr,))
    return {"nat_postrouting": [f"ip saddr {node.pod_cidr} ip daddr != {routed} masquerade"]}


def set_routes(settings: Settings) -> None:
    """Turn the routes to other clusters' pods on or off, in this process's network namespace."""
    if bool(run("ip", "rule", "list", *ROUTING_RULE).strip()) != settings.routed_pods:
        run("ip", "rule", "add" if settings.routed_pods else "delete", *ROUTING_RULE)


NAT_TABLE = "nat"
NAT_PORT = "ip daddr . tcp dport . ct mark"
"""The key of a port in the set ``used_ports``."""

SYN = "tcp flags & (syn | ack) == syn"


def create_nat(node: Node, settings: Settings) -> Chains:
    """Return the rules of a node. Pods that other clusters can reach directly, as through a VPN, need no port."""
    if not settings.strict:
        return {}
    nat = strict_profile.get_nat()
    nearby = format_set((node.cluster.node_cidr, HOST_ADDRESS))
    reserve = f"update @used_ports {{ {NAT_PORT} timeout {nat.opening_s}s }} accept"
    hold = f"update @used_ports {{ {NAT_PORT} timeout {nat.hold_s}s }} accept"
    free_ports = [f"ct mark set {number} {NAT_PORT} != @used_ports {reserve}" for number in range(1, nat.ports + 1)]
    return {
        "postrouting": [
            f"meta l4proto tcp ct direction original ip daddr {CLUSTERS} ip daddr != {nearby} jump leaving"
        ],
        "leaving": [f"{SYN} ct mark 0 goto allocation", f"{SYN} {reserve}", f"ct mark 1-{nat.ports} {hold}"],
        "allocation": [*free_ports, "ct mark set 0 drop"],
    }


def count_used_ports(node: Node) -> Counter[str]:
    """Return how many ports a node of a strict cluster uses for each destination, by ``ADDRESS:PORT``."""
    listed = json.loads(
        run(*lab_network.enter(node), "nft", "--json", "list", "set", "ip", f"meshkit_{NAT_TABLE}", "used_ports")
    )
    keys = (each["elem"]["val"]["concat"] for each in listed["nftables"][-1]["set"].get("elem", ()))
    return Counter(f"{address}:{port}" for address, port, _ in keys)


def create_dns_redirects(cluster: Cluster, settings: Settings) -> Chains:
    """Return a node's rules that send queries to its cache. So pods use the cache without a restart."""
    if not settings.strict:
        return {}
    addresses = format_set((component_configs.dns_address(cluster), strict_profile.get_cache_address()))
    rules = [f"ip daddr {addresses} {protocol} dport 53 redirect" for protocol in ("udp", "tcp")]
    return {"nat_prerouting": rules, "nat_output": rules}
