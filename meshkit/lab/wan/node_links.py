"""Find the link that applies to a packet of a node.

Packets inside a cluster normally stay in the kernel. While a link of a node or its zone has other properties than the
defaults, all packets of that node take a detour through the emulated WAN.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network

from meshkit.lab.places import EVERYTHING, Place
from meshkit.lab.topology import Node
from meshkit.lab.wan.schedule import Direction

Pair = tuple[str, str]
Ranges = tuple[tuple[int, int], ...]
"""Address ranges, each with its first and last address."""


@dataclass(frozen=True)
class Rule:
    """A link as one of its nodes sees it. It applies to addresses in ``peers``, unless they are in ``own``."""

    peers: Ranges
    own: Ranges
    outbound: Direction
    inbound: Direction

    def has_peer(self, address: int) -> bool:
        """Return whether the link leads to an address."""
        return _contains(self.peers, address) and not _contains(self.own, address)


def create_rules(directions: Mapping[Pair, Direction], places: Mapping[str, Place]) -> dict[Node, list[Rule]]:
    """Return the rules of each node that needs a detour, the most specific first. A link has rules at only one end."""

    def rank(name: str) -> tuple[int, int, str]:
        place = places.get(name)
        return (2, 0, name) if place is None else (place.is_cluster, len(place.nodes), name)

    rules: dict[Node, list[Rule]] = {}
    for near, far in sorted(directions, key=lambda pair: (rank(pair[0]), rank(pair[1]))):
        if rank(near) < rank(far) and not places[near].is_cluster:
            peers = _parse(["0.0.0.0/0"]) if far == EVERYTHING else _get_ranges(places[far])
            rule = Rule(
                peers=peers,
                own=_get_ranges(places[near]),
                outbound=directions[near, far],
                inbound=directions[far, near],
            )
            for node in places[near].nodes:
                rules.setdefault(node, []).append(rule)
    return rules


def choose(rules: Sequence[Rule], peer: bytes, *, is_outbound: bool) -> Direction | None:
    """Return the link for a packet to or from ``peer``: a cut link if there is one, else the most specific link."""
    address = int.from_bytes(peer)
    found = [rule.outbound if is_outbound else rule.inbound for rule in rules if rule.has_peer(address)]
    return next((direction for direction in found if direction.link.cut), found[0] if found else None)


def _get_ranges(place: Place) -> Ranges:
    if place.is_cluster:
        return _parse([place.cluster.node_cidr, place.cluster.pod_cidr])
    return _parse(cidr for node in place.nodes for cidr in (node.address, node.pod_cidr))


def _parse(cidrs: Iterable[str]) -> Ranges:
    return tuple((int(network[0]), int(network[-1])) for network in map(IPv4Network, cidrs))


def _contains(ranges: Ranges, address: int) -> bool:
    return any(first <= address <= last for first, last in ranges)
