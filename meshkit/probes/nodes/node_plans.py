"""Choose the probes of each node. Their number per node doesn't grow with the cluster.

A template is a probe whose series has only a destination, which is the name of the target. A node's copy has the node
as its source. For a peer, ``service`` is the peer's name, and ``probe`` the address of its agent.

Nodes probe each other with TCP, because the kernel answers on busy nodes, and default security groups can drop UDP.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.probes.mechanisms.dns import DnsTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.nodes.node_results import DNS, PEERS, POOL, ZONE, Node
from meshkit.probes.probe import Probe, ProbeTarget
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.sample import Series

RINGS = (ZONE, POOL, "", "", "", "")
"""Each node probes the next node in each ring. A ring with an attribute keeps the nodes of each group together."""

MAX_SHARED_PER_S = 500.0
"""Probes per second that all nodes together send to one target, such as cluster DNS or a gateway."""

MIN_PROBES = 5
"""With fewer probes, even a total loss could be chance."""

DNS_NAME = "kubernetes.default.svc"
"""The agent appends the cluster's domain."""


def create_template(spec: ProbeSpec, name: str, target: ProbeTarget) -> Probe:
    """Return a template with the interval, timeout and expectations of an entry."""
    return replace(spec.create_probe(Series(source="", destination=name, service="", probe=""), target), id=name)


def create_own_templates(spec: ProbeSpec, port: int) -> list[Probe]:
    """Return the templates for a node's own cluster: its peers, whose agents listen on ``port``, and DNS."""
    return [create_template(spec, PEERS, TcpTarget("", port)), create_template(spec, DNS, DnsTarget(DNS_NAME))]


def choose_peers(nodes: Sequence[Node]) -> dict[str, list[Node]]:
    """Return the peers of each node. A node that joins or leaves changes the peers of only six others."""
    if len(nodes) <= len(RINGS) + 1:
        return {node.name: [other for other in nodes if other is not node] for node in nodes}
    peers: dict[str, list[Node]] = {node.name: [] for node in nodes}
    for number, attribute in enumerate(RINGS):
        places = {node.name: (getattr(node, attribute, ""), _hash(number, node.name)) for node in nodes}
        ring = sorted(nodes, key=lambda node: places[node.name])
        for node, following in zip(ring, [*ring[1:], ring[0]], strict=True):
            if following not in peers[node.name]:
                peers[node.name].append(following)
    return peers


def get_shared_interval_s(interval_s: float, senders: int) -> float:
    """Return the time between a node's probes to a target that ``senders`` nodes share."""
    return max(interval_s, senders / MAX_SHARED_PER_S)


def get_duration_s(wanted_s: float, interval_s: float, senders: int) -> float:
    """Return the duration of a run in which each node sends enough probes to the shared targets."""
    return max(wanted_s, MIN_PROBES * get_shared_interval_s(interval_s, senders))


class NodePlan:
    """The probes of a cluster's nodes. ``senders`` is the number of nodes that share targets (default: these).

    Several templates with the same name are addresses of one target, and share its rate.
    """

    def __init__(self, nodes: Sequence[Node], templates: Sequence[Probe], senders: int = 0) -> None:
        usable = [node for node in nodes if node.is_peer]
        self._peers = choose_peers(usable)
        self._templates = templates
        self._senders = senders or len(usable)
        self._addresses = Counter(template.series.destination for template in templates)

    def list_probes(self, node: str) -> list[Probe]:
        """Return a node's probes, or none if it has no agent."""
        return list(self._create_probes(node)) if node in self._peers else []

    def _create_probes(self, node: str) -> Iterator[Probe]:
        for number, template in enumerate(self._templates):
            name = template.series.destination
            if name == PEERS and isinstance(template.target, TcpTarget):
                for peer in self._peers[node]:
                    series = Series(source=node, destination=name, service=peer.name, probe=peer.address)
                    target = replace(template.target, host=peer.address)
                    yield replace(template, id=f"{node}/{peer.name}", series=series, target=target)
            else:
                interval_s = get_shared_interval_s(template.interval_s, self._senders) * self._addresses[name]
                yield replace(
                    template,
                    id=f"{node}/{number}",
                    series=Series(source=node, destination=name, service="", probe=""),
                    interval_s=interval_s,
                )


def _hash(ring: int, name: str) -> bytes:
    return hashlib.sha256(f"{ring}/{name}".encode()).digest()
