"""Create the network namespaces of a lab cluster and its nodes, and link the cluster with this machine.

Traffic to other clusters uses the emulated WAN (``meshkit.lab.wan``) instead of this link. Clusters have no internet
access, because a cluster's namespace has no default route.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import HOST_ADDRESS, Cluster, Node

NAMESPACES = Path("/run/netns")
BRIDGE_SETTINGS = Path("/proc/sys/net/bridge")
SETTINGS = (
    "net.ipv4.ip_forward=1",
    "net.ipv4.conf.all.route_localnet=1",
    "net.bridge.bridge-nf-call-iptables=1",  # Services and NetworkPolicies apply to packets between pods
    # Replies to other clusters use the WAN device, even if the request arrived on another one.
    "net.ipv4.conf.all.rp_filter=0",
    "net.ipv4.conf.default.rp_filter=0",
)
DIRECT = ("onlink", "metric", "100")
"""End of the routes between a node and its cluster. Routes through the emulated WAN have a lower metric."""

POWER_OFF = """table ip meshkit_power {
  chain in { type filter hook prerouting priority -500; policy drop; }
  chain out { type filter hook postrouting priority -500; policy drop; }
}
"""


def up(cluster: Cluster) -> None:
    """Create a cluster's network namespace and its link to this machine, unless both exist."""
    _load_bridge_filter()
    link = host_interface(cluster)
    if not exists(cluster):
        run("ip", "netns", "add", cluster.namespace)
    if not _link_exists(link):
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", cluster.namespace)
    inside = ("ip", "-n", cluster.namespace)
    _configure(cluster)
    run(*inside, "route", "replace", f"{HOST_ADDRESS}/32", "dev", "eth0", "src", cluster.address)
    # Without a route, Linux doesn't apply the iptables rules for Services, and the API server can't call webhooks.
    run(*inside, "route", "replace", cluster.service_cidr, "dev", "eth0", "src", cluster.address)
    run("ip", "address", "replace", f"{HOST_ADDRESS}/32", "dev", link)
    run("ip", "link", "set", link, "up")
    run("ip", "route", "replace", f"{cluster.address}/32", "dev", link, "src", HOST_ADDRESS)
    if cluster.has_zones:
        run(
            "ip",
            "route",
            "replace",
            cluster.node_cidr,
            "via",
            cluster.address,
            "dev",
            link,
            "src",
            HOST_ADDRESS,
            *DIRECT,
        )


def down(cluster: Cluster) -> None:
    """Delete the network namespaces of a cluster and its nodes, and the link to this machine."""
    if _link_exists(host_interface(cluster)):
        run("ip", "link", "delete", host_interface(cluster))
    places: list[Cluster | Node] = [*cluster.nodes, cluster]
    for place in places:
        if exists(place):
            run("ip", "netns", "delete", place.namespace)


def recreate(node: Node) -> None:
    """Give one of several nodes a new network namespace, without the connections and rules of its last start."""
    cluster = node.cluster
    router = ("ip", "-n", cluster.namespace)
    link = f"node{node.number}"
    run(*router, "link", "delete", link, check=False)
    if exists(node):
        run("ip", "netns", "delete", node.namespace)
    run("ip", "netns", "add", node.namespace)
    run(*router, "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", node.namespace)
    run(*router, "address", "add", f"{cluster.address}/32", "dev", link)
    run(*router, "link", "set", link, "up")
    _configure(node)
    run("ip", "-n", node.namespace, "route", "add", "default", "via", cluster.address, "dev", "eth0", *DIRECT)
    for addresses in (node.address, node.pod_cidr):
        run(*router, "route", "add", addresses, "via", node.address, "dev", link, *DIRECT)


def silence(node: Node) -> None:
    """Drop all packets of a node, so that its peers get neither resets nor ICMP errors."""
    if exists(node):
        run(*enter(node), "nft", "--file", "-", text=POWER_OFF)


def exists(place: Cluster | Node) -> bool:
    """Return whether the network namespace of a cluster or a node exists."""
    return (NAMESPACES / place.namespace).exists()


def enter(place: Cluster | Node) -> tuple[str, ...]:
    """Return a prefix that runs a command in the network namespace of a cluster or a node."""
    return "nsenter", f"--net={NAMESPACES / place.namespace}", "--"


def host_interface(cluster: Cluster) -> str:
    """Return the name of the network interface that connects this machine to a cluster."""
    # Linux allows only 15 characters, so a cluster's name may be too long.
    return f"meshkit{cluster.index}"


def _configure(place: Cluster | Node) -> None:
    inside = ("ip", "-n", place.namespace)
    run(*inside, "link", "set", "lo", "up")
    run(*inside, "address", "replace", f"{place.address}/32", "dev", "eth0")
    run(*inside, "link", "set", "eth0", "up")
    run(*enter(place), "sysctl", "-qw", *SETTINGS)


def _load_bridge_filter() -> None:
    """Load the kernel module that filters packets between pods, or raise MeshkitError."""
    if not BRIDGE_SETTINGS.exists() and shutil.which("modprobe"):
        run("modprobe", "br_netfilter", check=False)
    if not BRIDGE_SETTINGS.exists():
        raise MeshkitError(
            "can't filter packets between pods: the kernel module br_netfilter is not loaded",
            hint="load the module, on the host if this is a container: modprobe br_netfilter",
        )


def _link_exists(name: str) -> bool:
    return any(link["ifname"] == name for link in json.loads(run("ip", "-json", "link", "show") or "[]"))
