"""Create the rules of a firewall like the default security groups of terraform-aws-modules/terraform-aws-eks.

The ports are from the module's node_groups.tf. Private GKE clusters allow only 443 and 10250 of them.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.lab import api
from meshkit.lab.topology import Cluster, Node
from meshkit.lab.traffic.nftables import Chains, format_set
from meshkit.lab.traffic.pods import Pod, accept_own_packets
from meshkit.lab.traffic.settings import Settings
from meshkit.lab.wan.devices import DEVICE

TCP_PORTS = (443, 4443, 6443, 8443, 9443, 10250, 10251)
"""Ports on which the API server may connect to the node and to pods."""

UDP_PORTS = (53,)
"""UDP ports that are open between nodes. The lab treats each pod as if it had its own node."""

API_SERVER_GROUP = 64_430
"""ID of the Unix group of the API server's process. It tells the API server's packets from the kubelet's."""

DROP = "ct direction original drop"


def create_cluster_chains(cluster: Cluster, settings: Settings) -> Chains:
    """Return the rules for the API server. They drop packets without a response, also those of existing connections."""
    if not settings.firewall:
        return {}
    openings = settings.openings
    tcp = format_set((*TCP_PORTS, *openings.tcp_ports))
    targets = format_set((cluster.pod_cidr, cluster.node_cidr))
    # The direction can't identify responses here. It is wrong for watches that began before Linux tracked connections.
    from_api_server = f"meta skgid {API_SERVER_GROUP} tcp sport != {api.PORT}"
    return {
        "output": [f"{from_api_server} ip daddr {targets} tcp dport != {tcp} drop"],
        "input": [] if openings.api_server else [f"iifname {DEVICE} tcp dport {api.PORT} {DROP}"],
    }


def create_node_chains(node: Node, settings: Settings, running: Sequence[Pod]) -> Chains:
    """Return the rules for packets between pods."""
    if not settings.firewall:
        return {}
    pods = node.cluster.pod_cidr
    udp = format_set((*UDP_PORTS, *settings.openings.udp_ports))
    return {"forward": [*accept_own_packets(running), f"ip saddr {pods} ip daddr {pods} udp dport != {udp} {DROP}"]}
