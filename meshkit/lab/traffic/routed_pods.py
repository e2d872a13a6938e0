"""Route pod addresses between clusters without translating them, as a VPN or network peering does."""

from __future__ import annotations

from meshkit.lab.command import run
from meshkit.lab.topology import POD_RANGES, Cluster, Node
from meshkit.lab.traffic.nftables import Chains, format_set
from meshkit.lab.traffic.settings import Settings
from meshkit.lab.wan.devices import DEVICE, POD_TABLE

RULE = ("priority", "40000", "lookup", POD_TABLE)
"""The routing rule. It follows the main table, which has the route to the cluster's own pods."""


def create_chains(cluster: Cluster, settings: Settings) -> Chains:
    """Return rules that keep the source addresses of pods, or rules that keep other clusters from reaching pods."""
    if not settings.routed_pods:
        return {"nat_prerouting": [f"iifname {DEVICE} ip daddr {cluster.pod_cidr} drop"]}
    # Linux translates a connection only once, so the network plugin's masquerading no longer applies.
    between_pods = f"ip saddr {cluster.pod_cidr} ip daddr {format_set(POD_RANGES)}"
    return {"nat_postrouting": [f"oifname {DEVICE} {between_pods} snat to ip saddr"]}


def create_node_chains(node: Node, settings: Settings) -> Chains:
    """Return rules that give packets from pods the address of their node, unless the destination has a route back."""
    if not node.cluster.has_zones:
        return {}  # the network plugin does this
    routed = format_set(POD_RANGES if settings.routed_pods else (node.cluster.pod_cidr,))
    return {"nat_postrouting": [f"ip saddr {node.pod_cidr} ip daddr != {routed} masquerade"]}


def set_routes(settings: Settings) -> None:
    """Turn the routes to other clusters' pods on or off, in this process's network namespace."""
    if bool(run("ip", "rule", "list", *RULE).strip()) != settings.routed_pods:
        run("ip", "rule", "add" if settings.routed_pods else "delete", *RULE)
