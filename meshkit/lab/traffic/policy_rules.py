"""Translate NetworkPolicies into the addresses and ports that they allow, and those into nftables rules.

``find_pods`` lists the address, labels and named ports of each pod. ``evaluate`` finds for each direction the isolated
pods and their allowances, and ``create_chains`` turns these into a node's rules. Where a policy may apply, an unknown
address in the pod network is dropped, so that a new pod is never unprotected.
https://kubernetes.io/docs/concepts/services-networking/network-policies/ defines the behavior.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import IPv4Network, collapse_addresses
from pathlib import Path

from meshkit.base.kubernetes import Manifest, is_selected
from meshkit.lab import lab_api
from meshkit.lab.topology import Node
from meshkit.lab.traffic.nftables import Chains, format_set


@dataclass(frozen=True)
class Pod:
    """A pod with its own address. ``named_ports`` maps a protocol in lower case and a name to a port."""

    address: str
    namespace: str
    labels: Mapping[str, str]
    named_ports: Mapping[tuple[str, str], int]


class Sandboxes:
    """The addresses that the network plugin has assigned, from the files in which containerd stores its results.

    A file exists before the pod's containers start. The pod's status contains the address only about a second later.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._known: dict[Path, tuple[str, str]] = {}

    def read(self) -> dict[str, str]:
        """Return the UID of the pod for each address."""
        files = set(self._folder.glob("*-eth0"))
        self._known = {file: entry for file, entry in self._known.items() if file in files}
        for file in files - self._known.keys():
            with suppress(FileNotFoundError, json.JSONDecodeError):  # containerd is deleting or writing the file
                stored = json.loads(file.read_text())
                address = stored["result"]["ips"][0]["address"].partition("/")[0]
                self._known[file] = address, dict(stored["cniArgs"]).get("K8S_POD_UID", "")
        return dict(self._known.values())


def find_pods(manifests: Sequence[Manifest], sandboxes: Mapping[str, str]) -> list[Pod]:
    """Return the running pods that don't use the node's network. ``sandboxes`` is the result of ``Sandboxes.read``."""
    running = {
        pod["metadata"]["uid"]: pod
        for pod in manifests
        if not pod["spec"].get("hostNetwork") and pod["status"].get("phase") not in {"Succeeded", "Failed"}
    }
    owners = {pod["status"]["podIP"]: uid for uid, pod in running.items() if pod["status"].get("podIP")}
    owners |= {address: uid for address, uid in sandboxes.items() if uid}
    return [_create_pod(address, running[uid]) for address, uid in sorted(owners.items()) if uid in running]


def accept_own_packets(pods: Sequence[Pod]) -> list[str]:
    """Return rules that let each pod reach itself through a Service."""
    return [f"ip saddr {pod.address} ip daddr {pod.address} accept" for pod in pods]


def _create_pod(address: str, manifest: Manifest) -> Pod:
    spec = manifest["spec"]
    metadata = manifest["metadata"]
    sidecars = [c for c in spec.get("initContainers", ()) if c.get("restartPolicy") == "Always"]
    ports = (port for container in (*sidecars, *spec["containers"]) for port in container.get("ports", ()))
    named = {(port["protocol"].lower(), port["name"]): port["containerPort"] for port in ports if "name" in port}
    return Pod(address, metadata["namespace"], metadata.get("labels", {}), named)


INGRESS = "ingress"
EGRESS = "egress"
EVERYWHERE = (IPv4Network("0.0.0.0/0"),)


@dataclass(frozen=True)
class Ports:
    """A range of destination ports. ``protocol`` is tcp, udp or sctp."""

    protocol: str
    first: int = 1
    last: int = 65_535


@dataclass(frozen=True)
class Allowance:
    """Connections that a policy allows between pods and their peers. Without ``ports``, it allows all protocols."""

    pods: frozenset[str]
    peers: tuple[IPv4Network, ...]
    ports: Ports | None


@dataclass(frozen=True)
class Filter:
    """The result of all policies for one direction. Pods in ``isolated`` may use only the allowed connections."""

    isolated: frozenset[str]
    allowances: tuple[Allowance, ...]
    has_policies: bool


@dataclass(frozen=True)
class Cluster:
    """The objects that decide about connections. ``namespaces`` contains the labels of each namespace.

    ``port_limit`` is the number of ports and ranges that the network plugin keeps for a pod and one peer.
    """

    policies: Sequence[Manifest]
    pods: Sequence[Pod]
    namespaces: Mapping[str, Mapping[str, str]]
    port_limit: int | None = None


def create_chains(node: Node, cluster: Cluster) -> Chains:
    """Return the rules that enforce a cluster's policies on the new connections of a node's pods.

    Connections between pods and their node are always allowed. The exception is egress to the API server, which is not
    on a node in a cloud.
    """
    if not cluster.policies:
        return {}
    established = "ct state established,related accept"
    return {
        "forward": [established, *accept_own_packets(cluster.pods), f"jump {EGRESS}", f"jump {INGRESS}"],
        "input": [established, f"iifname cni0 tcp dport {lab_api.PORT} jump {EGRESS}"],
        EGRESS: list(_create_rules(node, cluster, EGRESS)),
        INGRESS: list(_create_rules(node, cluster, INGRESS)),
    }


def _create_rules(node: Node, cluster: Cluster, direction: str) -> Iterator[str]:
    own, other = ("ip daddr", "ip saddr") if direction == INGRESS else ("ip saddr", "ip daddr")
    result = evaluate(cluster, direction)
    if not result.has_policies:
        return
    for allowance in result.allowances:
        ports = allowance.ports
        match = f"{ports.protocol} dport {ports.first}-{ports.last} " if ports else ""
        yield f"{own} {format_set(allowance.pods)} {other} {format_set(allowance.peers)} {match}return"
    if unrestricted := {pod.address for pod in cluster.pods} - result.isolated:
        yield f"{own} {format_set(unrestricted)} return"
    # This includes pods that the controller has not seen yet, because a policy may select them.
    yield f"{own} {node.pod_cidr} drop"


def evaluate(cluster: Cluster, direction: str) -> Filter:
    """Return what the policies allow in one direction, INGRESS or EGRESS."""
    policies = [policy for policy in cluster.policies if direction.capitalize() in policy["spec"]["policyTypes"]]
    isolated: set[str] = set()
    allowances: list[Allowance] = []
    for policy in policies:
        namespace = policy["metadata"]["namespace"]
        spec = policy["spec"]
        selected = _select_pods(cluster, namespace, {"podSelector": spec.get("podSelector")})
        isolated |= {pod.address for pod in selected}
        for rule in spec.get(direction) or ():
            peers = _find_peers(cluster, namespace, rule.get("from" if direction == INGRESS else "to") or ())
            if selected and peers:
                allowances += _find_allowances(cluster, direction, selected, peers, rule.get("ports") or ())
    if cluster.port_limit is not None:
        allowances = [kept for pod in sorted(isolated) for kept in _limit_ports(allowances, pod, cluster.port_limit)]
    return Filter(frozenset(isolated), tuple(allowances), has_policies=bool(policies))


def _limit_ports(allowances: Sequence[Allowance], pod: str, limit: int) -> Iterator[Allowance]:
    """Yield a pod's allowances without the ports that exceed a peer's limit.

    As in Amazon's VPC CNI, the ports of a wider address range also count for each peer in that range.
    """
    entries = [(peer, each.ports) for each in allowances if pod in each.pods for peer in each.peers]
    entries.sort(key=lambda entry: entry[0].prefixlen)
    for peer in dict.fromkeys(network for network, _ in entries):
        wanted = list(dict.fromkeys(ports for network, ports in entries if peer.subnet_of(network)))
        for index, ports in enumerate(wanted):
            if index < limit or ports is None:
                yield Allowance(frozenset({pod}), (peer,), ports)


def _find_allowances(
    cluster: Cluster, direction: str, selected: Sequence[Pod], peers: tuple[IPv4Network, ...], ports: Sequence[Manifest]
) -> Iterator[Allowance]:
    """Yield the allowances of one rule. A port's name refers to a port of the connection's destination."""
    addresses = frozenset(pod.address for pod in selected)
    if not ports:
        yield Allowance(addresses, peers, None)
    for entry in ports:
        protocol = entry["protocol"].lower()
        port = entry.get("port")
        if port is None:
            yield Allowance(addresses, peers, Ports(protocol))
        elif isinstance(port, int):
            yield Allowance(addresses, peers, Ports(protocol, port, entry.get("endPort") or port))
        elif direction == INGRESS:
            for pod, found in _find_named_ports(selected, protocol, port):
                yield Allowance(frozenset({pod.address}), peers, found)
        else:
            for pod, found in _find_named_ports(cluster.pods, protocol, port):
                if any(IPv4Network(pod.address).subnet_of(peer) for peer in peers):
                    yield Allowance(addresses, (IPv4Network(pod.address),), found)


def _find_named_ports(pods: Sequence[Pod], protocol: str, name: str) -> Iterator[tuple[Pod, Ports]]:
    for pod in pods:
        if number := pod.named_ports.get((protocol, name)):
            yield pod, Ports(protocol, number, number)


def _find_peers(cluster: Cluster, namespace: str, peers: Sequence[Manifest]) -> tuple[IPv4Network, ...]:
    """Return the address ranges of a rule's peers. A rule without peers applies to all addresses."""
    ranges: list[IPv4Network] = []
    for peer in peers:
        if peer.get("ipBlock"):
            ranges += _expand_block(peer["ipBlock"])
        else:
            ranges += [IPv4Network(pod.address) for pod in _select_pods(cluster, namespace, peer)]
    return tuple(collapse_addresses(ranges)) if peers else EVERYWHERE


def _expand_block(block: Manifest) -> list[IPv4Network]:
    """Return the ranges of an ipBlock without its exceptions. The lab has no IPv6 addresses."""
    whole = _parse_range(block["cidr"])
    ranges = [whole] if whole else []
    for hole in filter(None, map(_parse_range, block.get("except") or ())):
        kept = [part for part in ranges if not part.overlaps(hole)]
        ranges = kept + [rest for part in ranges if hole.subnet_of(part) for rest in part.address_exclude(hole)]
    return ranges


def _parse_range(cidr: str) -> IPv4Network | None:
    if ":" in cidr:
        return None
    address, _, length = cidr.partition("/")
    # Kubernetes accepts leading zeros and host bits, unlike Python.
    return IPv4Network((".".join(str(int(part)) for part in address.split(".")), int(length)), strict=False)


def _select_pods(cluster: Cluster, namespace: str, peer: Manifest) -> list[Pod]:
    """Return the pods that both selectors of a peer match. Without a namespace selector, they are in ``namespace``."""
    selector = peer.get("namespaceSelector")
    namespaces = {namespace}
    if selector is not None:
        namespaces = {name for name, labels in cluster.namespaces.items() if is_selected(selector, labels)}
    pods = (pod for pod in cluster.pods if pod.namespace in namespaces)
    return [pod for pod in pods if is_selected(peer.get("podSelector"), pod.labels)]
