"""Create the smallest NetworkPolicy that allows a connection, also after its pods are replaced or moved."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence

from meshkit.base.kubernetes import Manifest, get_labels
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.diagnosis.trace.plain.arguments import format_range
from meshkit.diagnosis.trace.plain.plugins import IGNORED_BY_CILIUM, Plugin, decide_with
from meshkit.diagnosis.trace.plain.policies import (
    GENERATED_LABELS,
    NAMESPACE_LABEL,
    PEERS,
    Direction,
    Flow,
    Party,
    is_applied,
)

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
