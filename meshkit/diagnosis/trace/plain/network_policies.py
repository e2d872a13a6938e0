"""Find the NetworkPolicy and rule that decide about a connection, and create a policy that allows it.

https://kubernetes.io/docs/concepts/services-networking/network-policies/ defines the behavior. The lab enforces
policies with other code, so that tests can compare the two.

The network plugins of AKS, EKS and GKE differ from that definition. Their settings can change this behavior, so a
difference makes a decision unknown instead of reversing it.

The policy in a fix is the smallest one that allows the connection, also after its pods are replaced or moved.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from meshkit.base.kubernetes import NAMESPACE_LABEL, Manifest, get_labels, get_name, is_selected
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.base.model.federation import format_range
from meshkit.diagnosis.trace.common.application_hop import find_port
from meshkit.diagnosis.trace.plain.plain_arguments import is_in_range
from meshkit.diagnosis.trace.plain.plain_path import Backend

Direction = Literal["ingress", "egress"]
PEERS = {"ingress": "from", "egress": "to"}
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


Plugin = Literal["", "Cilium", "EKS"]
GROUPS: dict[str, Plugin] = {"cilium.io": "Cilium", "networking.k8s.aws": "EKS"}
IGNORED_BY_CILIUM = re.compile(
    r"io\.kubernetes|(topology\.|.*beta\.)?kubernetes\.io|k8s\.io|annotation|etcd_node|pod-template-(hash|generation)"
    r"|controller-revision-hash|(batch\.kubernetes\.io/)?(controller-uid|job-completion-index)"
    r"|statefulset\.kubernetes\.io/pod-name|apps\.kubernetes\.io/pod-index"
)
"""The starts of label keys in https://github.com/cilium/cilium/blob/main/pkg/labelsfilter/filter.go."""


def find_plugin(groups: Collection[str]) -> Plugin:
    """Return the plugin that a cluster's API groups indicate. All EKS clusters have their group, even with Cilium."""
    return next((plugin for group, plugin in GROUPS.items() if group in groups), "")


def decide_with(plugin: Plugin, policies: Sequence[Manifest], flow: Flow, direction: Direction) -> Decision:
    """Evaluate the policies of one direction, and doubt a rule that the plugin probably doesn't apply."""
    decision = decide(policies, flow, direction)
    if plugin == "Cilium" and decision.is_allowed and flow.client.address != flow.server.address:
        for seen, reason in _list_views_of_cilium(flow, direction):
            if decide(policies, seen, direction).is_allowed is False:
                return Decision(None, f"{decision.text}, but {reason}", is_doubted=True)
    if plugin == "EKS" and direction == "egress" and flow.service and not flow.server.is_unidentified:
        is_open = _opens_cluster_ip(policies, flow, flow.service)
        if decision.is_allowed and is_open is False:
            reason = f"EKS opens {flow.service} only for a rule that matches its selector, or its cluster IP and port"
            return Decision(None, f"{decision.text}, but {reason}", is_doubted=True)
        if decision.is_allowed is False and is_open:
            return Decision(None, f"{decision.text}, but on EKS a rule opens the cluster IP of {flow.service}")
    return decision


def _list_views_of_cilium(flow: Flow, direction: Direction) -> Iterator[tuple[Flow, str]]:
    """Yield the flow without the facts that Cilium ignores, each time with the reason."""
    own, peer = flow.get_sides(direction)
    if peer.pod or peer.is_node:
        peer = replace(peer, address="")
        yield flow.with_sides(direction, own, peer), "with Cilium, no ipBlock matches the cluster's pods or nodes"
    seen = flow.with_sides(direction, _remove_ignored(own), _remove_ignored(peer))
    yield seen, "Cilium ignores a label that the policy needs, such as a zone or a pod's name"


def _remove_ignored(party: Party) -> Party:
    if not party.pod:
        return party
    labels = {key: value for key, value in get_labels(party.pod).items() if not IGNORED_BY_CILIUM.match(key)}
    return replace(party, pod=party.pod | {"metadata": party.pod["metadata"] | {"labels": labels}})


def _opens_cluster_ip(policies: Sequence[Manifest], flow: Flow, service: Backend) -> bool | None:
    """Return whether EKS lets the client connect to a Service. It filters packets before their translation.

    https://github.com/aws/amazon-network-policy-controller-k8s/blob/main/pkg/resolvers/endpoints.go
    """
    by_address = Flow(flow.client, Party(service.spec["clusterIP"]), service.port, flow.protocol)
    if decide(policies, by_address, "egress").is_allowed:
        return True
    if not flow.server.pod:
        return False
    metadata = {"name": service.name, "namespace": service.namespace, "labels": service.spec.get("selector")}
    pod = flow.server.pod | {"metadata": metadata}
    by_selector = replace(flow, server=replace(flow.server, address="", pod=pod))
    return decide([_keep_translated(each) for each in policies], by_selector, "egress").is_allowed


def _keep_translated(policy: Manifest) -> Manifest:
    """Return a policy with the rules that EKS translates to Services: those with peers, and without port ranges."""
    spec = policy["spec"]
    rules = [
        rule | {"ports": [port | {"endPort": None} for port in rule.get("ports") or ()]}
        for rule in spec.get("egress") or ()
        if rule.get("to")
    ]
    return policy | {"spec": spec | {"egress": rules}}


DNS_PORT = 53
CHANGING_LABEL = re.compile(r"topology\.|(^|[-_./])(version|chart|revision)$")
"""The keys of labels that change with a pod's node or with a release."""


def create_allowing(
    flows: Sequence[Flow], direction: Direction, policies: Sequence[Manifest] = (), plugin: Plugin = ""
) -> Manifest:
    """Return a policy that allows these flows. It selects only pods that ``policies`` already isolate.

    If no selector or ipBlock can match a peer, the policy allows the port for all peers.
    """
    owns = [flow.get_sides(direction)[0] for flow in flows]
    selector = _combine(_create_selector(owns[0]), _find_isolating(policies, owns, direction))
    rules = [_create_rule(flows, direction, plugin)]
    spec = {"podSelector": selector, "policyTypes": [direction.capitalize()], direction: rules}
    metadata = {"name": "", "namespace": owns[0].namespace}
    policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}
    service = flows[0].service
    if plugin == "EKS" and service and decide_with(plugin, [policy], flows[0], direction).is_doubted:
        ports = _create_ports({(flows[0].protocol, service.port)})
        rules.append({"to": [_create_block(service.spec["clusterIP"])], "ports": ports})
    target = "meshkit" if _leads_to_proxies(flows, direction) else flows[0].port
    metadata["name"] = f"allow-{direction}-{target}-{hashlib.sha256(str(spec).encode()).hexdigest()[:6]}"
    return policy


def _leads_to_proxies(flows: Sequence[Flow], direction: Direction) -> bool:
    """Return whether a rule is for calls to meshkit's proxies, whose ports change when a Service is re-created."""
    pod = flows[0].server.pod
    return direction == "egress" and pod is not None and PROXY_LABELS.items() <= get_labels(pod).items()


def _create_rule(flows: Sequence[Flow], direction: Direction, plugin: Plugin) -> Manifest:
    own = flows[0].get_sides(direction)[0]
    peers = [flow.get_sides(direction)[1] for flow in flows]
    if _leads_to_proxies(flows, direction):
        return {"to": [_create_peer(peers[0], own.namespace)]}
    ports: set[tuple[str, int | str]] = {(flow.protocol, flow.port) for flow in flows}
    if flows[0].server.is_unidentified and (service := flows[0].service):
        ports.add((flows[0].protocol, service.service_port.get("targetPort", service.port)))
    if any(peer.is_unidentified or peer.is_dns_cache or (peer.is_node and plugin == "Cilium") for peer in peers):
        return {"ports": _create_ports(ports)}
    entries = [_create_peer(peer, own.namespace) for peer in peers]
    return {PEERS[direction]: list({str(each): each for each in entries}.values()), "ports": _create_ports(ports)}


def _create_ports(ports: set[tuple[str, int | str]]) -> list[Manifest]:
    if ("UDP", DNS_PORT) in ports:  # resolvers repeat a query over TCP if the response is large
        ports = {*ports, ("TCP", DNS_PORT)}
    return [{"protocol": protocol, "port": port} for protocol, port in sorted(ports, key=str)]


def _create_peer(peer: Party, namespace: str) -> Manifest:
    if not peer.pod:
        return _create_block(peer.address)
    elsewhere = {"namespaceSelector": {"matchLabels": {NAMESPACE_LABEL: peer.namespace}}}
    return {**(elsewhere if peer.namespace != namespace else {}), "podSelector": _create_selector(peer)}


def _create_block(address: str) -> Manifest:
    return {"ipBlock": {"cidr": format_range(address)}}


def _create_selector(party: Party) -> Manifest:
    """Return the lasting part of the selector of the party's Service or workload, or else of its pod's labels."""
    labels = get_labels(party.pod) if party.pod else {}
    for selector in (*party.selectors, {"matchLabels": labels}):
        kept = {key: value for key, value in (selector.get("matchLabels") or {}).items() if _is_lasting(key)}
        expressions = [each for each in selector.get("matchExpressions") or () if _is_lasting(each["key"])]
        if kept or expressions:
            return _combine({"matchLabels": kept}, {"matchExpressions": expressions})
    # A Job's pod may have only the labels with the Job's name.
    return {"matchLabels": {key: value for key, value in labels.items() if not IGNORED_BY_CILIUM.match(key)}}


def _is_lasting(key: str) -> bool:
    return not (key.endswith(GENERATED_LABELS) or CHANGING_LABEL.search(key) or IGNORED_BY_CILIUM.match(key))


def _find_isolating(policies: Sequence[Manifest], owns: Sequence[Party], direction: Direction) -> Manifest:
    """Return the widest selector among the policies that isolate the first party and most of the others."""

    def rank(policy: Manifest) -> tuple[int, int]:
        terms = (policy["spec"].get("podSelector") or {}).values()
        return -sum(is_applied(policy, own, direction) for own in owns), sum(len(each or ()) for each in terms)

    isolating = [each for each in policies if is_applied(each, owns[0], direction)]
    return (min(isolating, key=rank)["spec"].get("podSelector") or {}) if isolating else {}


def _combine(first: Manifest, second: Manifest) -> Manifest:
    """Return a selector for the pods that match both selectors. Both match one pod, so their labels agree."""
    labels = {**(first.get("matchLabels") or {}), **(second.get("matchLabels") or {})}
    expressions = {str(each): each for selector in (first, second) for each in selector.get("matchExpressions") or ()}
    return {"matchLabels": labels} | ({"matchExpressions": list(expressions.values())} if expressions else {})
