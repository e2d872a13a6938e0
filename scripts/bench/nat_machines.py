"""Give the lab machines behind a NAT that drops all incoming connections.

A NAT stands next to a lab cluster, and has an address in that cluster's range. So its packets to other clusters pass
the emulated WAN, with the link's delay. Each machine has its own NAT, and the same private address.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from meshkit.lab import cluster_registry
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import Cluster

ADDRESS = "10.0.0.7"
ROUTER = "10.0.0.1"
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=KILL")
RULES = """flush ruleset
table ip nat {{
  chain leaving {{ type nat hook postrouting priority srcnat; oifname "wan" snat to {address}; }}
  chain passing {{ type filter hook forward priority 0; policy drop;
    iifname "lan" accept; ct state established accept; }}
  chain arriving {{ type filter hook input priority 0; iifname "wan" drop; }}
}}
"""


@dataclass
class Machine:
    """A machine with its NAT. ``number`` sets the last byte of the public address."""

    cluster: Cluster
    number: int
    moves: int = 0

    @property
    def namespace(self) -> str:
        """Return the machine's network namespace."""
        return f"{self.cluster.namespace}.machine{self.number}"

    @property
    def router(self) -> str:
        """Return the NAT's network namespace."""
        return f"{self.cluster.namespace}.nat{self.number}"

    @property
    def public_address(self) -> str:
        """Return the address from which the clusters see the machine's connections."""
        return f"10.99.{self.cluster.index}.{200 + 10 * self.moves + self.number}"

    @property
    def enter(self) -> tuple[str, ...]:
        """Return the prefix of a command that runs on the machine."""
        return "nsenter", f"--net=/run/netns/{self.namespace}", "--"

    def start(self) -> None:
        """Create the machine and its NAT."""
        link = f"nat{self.number}"
        for name in (self.namespace, self.router):
            run("ip", "netns", "add", name)
            run("ip", "-n", name, "link", "set", "lo", "up")
        pairs = (("lan", "eth0", self.namespace), ("wan", link, self.cluster.namespace))
        for own, other, namespace in pairs:
            run("ip", "-n", self.router, "link", "add", own, "type", "veth", "peer", "name", other, "netns", namespace)
            run("ip", "-n", self.router, "link", "set", own, "up")
            run("ip", "-n", namespace, "link", "set", other, "up")
        run("ip", "-n", self.namespace, "address", "add", f"{ADDRESS}/24", "dev", "eth0")
        run("ip", "-n", self.namespace, "route", "add", "default", "via", ROUTER)
        run("ip", "-n", self.router, "address", "add", f"{ROUTER}/24", "dev", "lan")
        run("ip", "netns", "exec", self.router, "sysctl", "-qw", "net.ipv4.ip_forward=1")
        run("ip", "-n", self.cluster.namespace, "address", "add", f"{self.cluster.address}/32", "dev", link)
        self._connect()

    def move(self) -> None:
        """Give the NAT another public address. The open connections then get no answer."""
        run("ip", "-n", self.cluster.namespace, "route", "replace", "blackhole", self.public_address)
        run("ip", "-n", self.router, "address", "flush", "dev", "wan")
        self.moves += 1
        self._connect()

    @contextmanager
    def cut(self) -> Iterator[None]:
        """Drop all packets of the machine."""
        run("ip", "netns", "exec", self.router, "sysctl", "-qw", "net.ipv4.ip_forward=0")
        try:
            yield
        finally:
            run("ip", "netns", "exec", self.router, "sysctl", "-qw", "net.ipv4.ip_forward=1")

    def count_bytes(self) -> int:
        """Return the bytes of all packets that have passed the NAT in both directions, with their headers."""
        paths = (f"/sys/class/net/wan/statistics/{way}_bytes" for way in ("rx", "tx"))
        return sum(map(int, run("ip", "netns", "exec", self.router, "cat", *paths).split()))

    def remove(self) -> None:
        """Delete the machine and its NAT, if they exist."""
        run("ip", "-n", self.cluster.namespace, "link", "delete", f"nat{self.number}", check=False)
        for name in (self.namespace, self.router):
            run("ip", "netns", "delete", name, check=False)

    def _connect(self) -> None:
        address = self.public_address
        run("ip", "-n", self.router, "address", "add", f"{address}/32", "dev", "wan")
        run("ip", "-n", self.router, "route", "replace", "default", "via", self.cluster.address, "dev", "wan", "onlink")
        run("ip", "-n", self.cluster.namespace, "route", "replace", address, "dev", f"nat{self.number}")
        run("ip", "netns", "exec", self.router, "nft", "--file", "-", text=RULES.format(address=address))


@contextmanager
def open_machine(context: str, number: int = 0) -> Iterator[Machine]:
    """Yield a machine next to a lab cluster. First remove the one that a killed run has left."""
    machine = Machine(cluster_registry.find(context), number)
    machine.remove()
    try:
        machine.start()
        yield machine
    finally:
        machine.remove()
