"""Find the NetworkPolicy and rule that decide about a connection.

https://kubernetes.io/docs/concepts/services-networking/network-policies/ defines the behavior. The lab enforces
policies with other code, so that tests can compare the two.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from meshkit.base.kubernetes import Manifest, get_containers, get_labels, get_name, is_selected
from meshkit.diagnosis.trace.plain.arguments import is_in_range
from meshkit.diagnosis.trace.plain.path import Backend

Direction = Literal["ingress", "egress"]
PEERS = {"ingress": "from", "egress": "to"}
NAMESPACE_LABEL = "kubernetes.io/metadata.name"
GENERATED_LABELS = ("-hash", "controller-uid", "job-name", "pod-template-generation", "/pod-name", "-index")
"""Suffixes of the label keys that controllers add to pods. Their values change, so selectors must not use them."""


@dataclass(frozen=True)
class Party:
    """One end of a connection. ``pod`` is None outside the pod network. ``namespace_labels`` is None if unreadable."""

    address: str
    pod: Manifest | None = None
    namespace_labels: Mapping[str, str] | None = None
    is_unidentified: bool = False
    """Whether the address may belong to a pod or Service that the user can't read."""
    is_node: bool = False
    """Whether the address belongs to a node of the cluster whose policies apply."""
    is_dns_cache: bool = False
    """Whether this is a DNS server on the client's node. Network plugins identify such servers in different ways."""
    selectors: Sequence[Manifest] = ()
    """The selectors of the pod's Service and workload, the preferred one first."""

    @property
    def namespace(self) -> str:
        """Return the pod's namespace, or an empty string."""
        return self.pod["metadata"]["namespace"] if self.pod else ""

    def __str__(self) -> str:
        return f"pod {self.namespace}/{get_name(self.pod)}" if self.pod else self.address


@dataclass(frozen=True)
class Flow:
    """A connection after the translation of Service addresses. The client uses the cluster IP of ``service``."""

    client: Party
    server: Party
    port: int
    protocol: str = "TCP"
    service: Backend | None = None

    def get_sides(self, direction: Direction) -> tuple[Party, Party]:
        """Return the party that policies of this direction select, and its peer."""
        return (self.server, self.client) if direction == "ingress" else (self.client, self.server)

    def with_sides(self, direction: Direction, own: Party, peer: Party) -> Flow:
        """Return the flow with other parties, in the order of ``get_sides``."""
        client, server = (peer, own) if direction == "ingress" else (own, peer)
        return replace(self, client=client, server=server)


@dataclass(frozen=True)
class Decision:
    """Whether policies allow a connection, or None if that is unknown. ``text`` names the policies."""

    is_allowed: bool | None
    text: str
    is_doubted: bool = False
    """Whether a rule allows the connection, but the network plugin probably doesn't apply the rule."""


def decide(policies: Sequence[Manifest], flow: Flow, direction: Direction) -> Decision:
    """Evaluate the policies of one direction."""
    own, peer = flow.get_sides(direction)
    selecting = [each for each in policies if is_applied(each, own, direction)]
    if not selecting:
        return Decision(is_allowed=True, text=f"no NetworkPolicy restricts the {direction} of {own}")
    if own.address == peer.address:
        return Decision(is_allowed=True, text="a pod can always connect to itself")
    wanted = f"port {flow.port}/{flow.protocol} {PEERS[direction]} {peer}"
    doubts = []
    misses = []
    for policy in selecting:
        for number, rule in enumerate(policy["spec"].get(direction) or (), 1):
            name = f"{direction} rule {number} of NetworkPolicy {own.namespace}/{get_name(policy)}"
            has_peer = _match_any(_match_peer(each, own, peer) for each in rule.get(PEERS[direction]) or ())
            has_port = _match_any(_match_port(each, flow) for each in rule.get("ports") or ())
            if has_peer and has_port:
                return Decision(is_allowed=True, text=f"{name} allows {wanted}")
            if False not in (has_peer, has_port):
                doubts.append(f"{name} depends on objects that you can't read")
            elif has_peer or has_port:
                misses.append(f"rule {number} of {get_name(policy)} has other {'ports' if has_peer else 'peers'}")
    if doubts:
        return Decision(None, doubts[0])
    names = ", ".join(f"{own.namespace}/{get_name(each)}" for each in selecting)
    text = f"NetworkPolicy {names} selects {own}, and no {direction} rule allows {wanted}"
    return Decision(is_allowed=False, text="; ".join((text, *misses[:3])))


def get_stable_labels(pod: Manifest) -> dict[str, str]:
    """Return the labels that all pods of a workload share."""
    return {key: value for key, value in get_labels(pod).items() if not key.endswith(GENERATED_LABELS)}


def find_port(pod: Manifest, name: str, protocol: str = "TCP") -> int | None:
    """Return the number of a pod's named port."""
    ports = (port for container in get_containers(pod) for port in container.get("ports") or ())
    named = (port for port in ports if (port.get("name"), port.get("protocol", "TCP")) == (name, protocol))
    return next((port["containerPort"] for port in named), None)


def is_applied(policy: Manifest, own: Party, direction: Direction) -> bool:
    """Return whether a policy isolates a party in this direction."""
    spec = policy["spec"]
    types = spec.get("policyTypes") or ["Ingress", *(["Egress"] if spec.get("egress") else [])]
    is_candidate = policy["metadata"]["namespace"] == own.namespace and direction.capitalize() in types
    return bool(is_candidate and own.pod and is_selected(spec.get("podSelector"), get_labels(own.pod)))


def _match_any(matches: Iterable[bool | None]) -> bool | None:
    """Combine the entries of a rule's list. An empty list matches everything."""
    found = set(matches)
    if not found or True in found:
        return True
    return None if None in found else False


def _match_peer(entry: Manifest, own: Party, peer: Party) -> bool | None:
    if peer.is_unidentified:
        return None
    if block := entry.get("ipBlock"):
        is_excepted = any(is_in_range(peer.address, cidr) for cidr in block.get("except") or ())
        return is_in_range(peer.address, block["cidr"]) and not is_excepted
    if not peer.pod or not is_selected(entry.get("podSelector"), get_labels(peer.pod)):
        return False
    if (selector := entry.get("namespaceSelector")) is None:
        return peer.namespace == own.namespace
    keys = {*(selector.get("matchLabels") or ()), *(each["key"] for each in selector.get("matchExpressions") or ())}
    if peer.namespace_labels is None and keys - {NAMESPACE_LABEL}:
        return None
    return is_selected(selector, {**(peer.namespace_labels or {}), NAMESPACE_LABEL: peer.namespace})


def _match_port(entry: Manifest, flow: Flow) -> bool | None:
    port = entry.get("port")
    if entry.get("protocol", "TCP") != flow.protocol:
        return False
    if isinstance(port, str):
        is_match = bool(flow.server.pod and find_port(flow.server.pod, port, flow.protocol) == flow.port)
    else:
        is_match = port is None or port <= flow.port <= (entry.get("endPort") or port)
    return is_match or (None if flow.server.is_unidentified else False)  # a Service can translate the port
