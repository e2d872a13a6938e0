"""Format and load nftables rules."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from meshkit.lab import lab_network
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import Cluster, Node

Chains = Mapping[str, Sequence[str]]
"""The rules of each chain in a table."""

HOOKS = {
    "input": "type filter hook input priority 0",
    "forward": "type filter hook forward priority 0",
    "output": "type filter hook output priority 0",
    "postrouting": "type filter hook postrouting priority 0",
    # kube-proxy translates addresses at priority -100. So these chains see Service addresses, and filters see pods.
    "nat_prerouting": "type nat hook prerouting priority -110",
    "nat_output": "type nat hook output priority -110",
    "nat_postrouting": "type nat hook postrouting priority 90",  # masquerading has priority 100
}
"""Names of the chains that Linux calls. Chains with other names are only the targets of jumps."""

SETS = {"used_ports": "type ipv4_addr . inet_service . mark; flags dynamic, timeout; size 65536"}
"""The sets that rules can fill. Their elements stay when the rules are replaced."""


def format_set(elements: Iterable[object]) -> str:
    """Return a set of addresses or ports, which must not be empty."""
    return f"{{ {', '.join(sorted({str(element) for element in elements}))} }}"


def format_table(name: str, chains: Chains) -> str:
    """Return a script that replaces all rules of a table."""
    table = f"ip meshkit_{name}"
    lines = [f"add table {table}", f"flush table {table}"]
    text = " ".join(rule for rules in chains.values() for rule in rules)
    lines += [f"add set {table} {each} {{ {SETS[each]}; }}" for each in SETS if f"@{each}" in text]
    lines += [f"add chain {table} {chain}" + (f" {{ {HOOKS[chain]}; }}" if chain in HOOKS else "") for chain in chains]
    lines += [f"add rule {table} {chain} {rule}" for chain, rules in chains.items() for rule in rules]
    return "".join(f"{line}\n" for line in lines)


def load(place: Cluster | Node, script: str) -> None:
    """Run a script in the network namespace of a cluster or node. Linux applies the whole script, or nothing."""
    run(*lab_network.enter(place), "nft", "--file", "-", text=script)
