"""Create a network namespace for a lab node, and a link between the namespace and this machine.

Traffic to other clusters uses the emulated WAN (``meshkit.lab.wan``) instead of this link. Clusters have no internet
access, because the namespace has no default route.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from meshkit.errors import MeshkitError
from meshkit.lab.command import run
from meshkit.lab.topology import HOST_ADDRESS, Node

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


def up(node: Node) -> None:
    """Create a node's network namespace and its link to this machine, unless both exist."""
    _load_bridge_filter()
    link = host_interface(node)
    if not exists(node):
        run("ip", "netns", "add", node.namespace)
    if not _link_exists(link):
        run("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", node.namespace)
    inside = ("ip", "-n", node.namespace)
    run(*inside, "link", "set", "lo", "up")
    run(*inside, "address", "replace", f"{node.address}/32", "dev", "eth0")
    run(*inside, "link", "set", "eth0", "up")
    run(*inside, "route", "replace", f"{HOST_ADDRESS}/32", "dev", "eth0", "src", node.address)
    # Without a route, Linux doesn't apply the iptables rules for Services, and the API server can't call webhooks.
    run(*inside, "route", "replace", node.service_cidr, "dev", "eth0", "src", node.address)
    run("ip", "address", "replace", f"{HOST_ADDRESS}/32", "dev", link)
    run("ip", "link", "set", link, "up")
    run("ip", "route", "replace", f"{node.address}/32", "dev", link, "src", HOST_ADDRESS)
    run(*enter(node), "sysctl", "-qw", *SETTINGS)


def down(node: Node) -> None:
    """Delete a node's network namespace and its link to this machine."""
    if _link_exists(host_interface(node)):
        run("ip", "link", "delete", host_interface(node))
    if exists(node):
        run("ip", "netns", "delete", node.namespace)


def exists(node: Node) -> bool:
    """Return whether a node's network namespace exists."""
    return (NAMESPACES / node.namespace).exists()


def enter(node: Node) -> tuple[str, ...]:
    """Return a prefix that runs a command in a node's network namespace."""
    return "nsenter", f"--net={NAMESPACES / node.namespace}", "--"


def host_interface(node: Node) -> str:
    """Return the name of the network interface that connects this machine to a node."""
    # Linux allows only 15 characters, so a cluster's name may be too long.
    return f"meshkit{node.index}"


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
