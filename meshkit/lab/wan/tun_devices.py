"""Create the tun devices through which clusters and nodes send packets to the emulated WAN."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import struct
from collections.abc import Sequence

from meshkit.lab.lab_processes import run
from meshkit.lab.topology import POD_RANGES, Cluster, Node
from meshkit.lab.wan.wan_links import QUEUE_LIMIT

TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
DEVICE = "wan0"
CLUSTERS = "10.99.0.0/16"
POD_TABLE = "150"
"""Routing table with the pod ranges of other clusters. Only clusters with routed pods use it."""

MTU = 1500
MAX_SIZE = 65_536


class Tun:
    """A tun device with its routes. Linux deletes both when this process closes the device or ends."""

    def __init__(self, place: Cluster | Node, name: str, routes: Sequence[Sequence[str]]) -> None:
        self._namespace = place.namespace
        self._name = name
        self.fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            self._configure(place.address, routes)
        except BaseException:
            os.close(self.fd)
            raise

    def _configure(self, source: str, routes: Sequence[Sequence[str]]) -> None:
        temporary = f"meshkittun{self.fd}"
        fcntl.ioctl(self.fd, TUNSETIFF, struct.pack("16sH22x", temporary.encode(), IFF_TUN | IFF_NO_PI))
        run("ip", "link", "set", temporary, "netns", self._namespace, "name", self._name)
        inside = ("ip", "-n", self._namespace)
        # The default queue of 500 packets drops a tenth of a download's packets, because TCP sends them in bursts.
        run(*inside, "link", "set", self._name, "mtu", str(MTU), "txqueuelen", str(QUEUE_LIMIT), "up")
        for route in routes:
            run(*inside, "route", "replace", *route, "dev", self._name, "src", source)

    def is_alive(self) -> bool:
        """Return whether the device still exists. Linux deletes the device with its network namespace."""
        listed = run("ip", "-json", "-n", self._namespace, "link", "show", check=False)
        return any(link["ifname"] == self._name for link in json.loads(listed or "[]"))

    def read(self) -> bytes:
        """Return the next packet from the namespace, or ``b""`` if no packet is available."""
        try:
            return os.read(self.fd, MAX_SIZE)
        except (BlockingIOError, OSError):
            return b""

    def write(self, packet: bytes) -> None:
        """Send a packet to the namespace. Drop the packet if the device is full or was deleted."""
        with contextlib.suppress(OSError):
            os.write(self.fd, packet)

    def close(self) -> None:
        """Close the device, which deletes it."""
        os.close(self.fd)


def open_cluster(cluster: Cluster) -> Tun:
    """Return a device for the packets between a cluster and the other clusters."""
    return Tun(cluster, DEVICE, [(CLUSTERS,), *((pods, "table", POD_TABLE) for pods in POD_RANGES)])


def open_node(node: Node) -> tuple[Tun, Tun]:
    """Return both ends of a detour for all packets of a node: the device in the node, and the one in its cluster."""
    inner = Tun(node, "link0", [("default",)])
    try:
        return inner, Tun(node.cluster, f"link{node.number}", [(node.address,), (node.pod_cidr,)])
    except BaseException:
        inner.close()
        raise
