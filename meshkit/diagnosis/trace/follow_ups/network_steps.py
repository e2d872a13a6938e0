"""Examine the network inside one cluster, with the same kind of results as ``cluster_steps``.

A connection inside a cluster fails at a NetworkPolicy, a DNS server or kube-proxy. NetworkPolicies get the same
evaluation and fix as in a plain trace.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import get_args

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import (
    Manifest,
    get_labels,
    get_value,
    kubectl,
)
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.diagnosis.trace.common.shared_evidence import list_pods
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.follow_ups.cluster_steps import (
    DNS_SELECTOR,
    SYSTEM,
    explain_replicas,
    explain_unready,
    quote_problem,
)
from meshkit.diagnosis.trace.plain.causes.policy_causes import detect_denial
from meshkit.diagnosis.trace.plain.network_policies import Direction, Flow, Party, create_allowing, decide
from meshkit.diagnosis.trace.plain.plain_path import PolicyCheck

KUBE_PROXY_SELECTORS = ("k8s-app=kube-proxy", "component=kube-proxy", "k8s-app=cilium")
"""The labels of kube-proxy in EKS and kubeadm, those in AKS and GKE, and those of its most common replacement."""


def read_parties(kube: Kube, manifests: Sequence[Manifest]) -> list[Party]:
    """Return the pods of one namespace as ends of connections. Leave out pods without an address."""
    running = [pod for pod in manifests if get_value(pod, "status.podIP")]
    try:
        namespace = kube.get(Ref("Namespace", running[0]["metadata"]["namespace"])) if running else None
    except ForbiddenError:
        namespace = None
    return [Party(pod["status"]["podIP"], pod, get_labels(namespace) if namespace else None) for pod in running]


def explain_policies(
    kube: Kube, clients: Sequence[Manifest], servers: Sequence[Manifest], port: int, otherwise: str = ""
) -> Conclusion | None:
    """Evaluate the NetworkPolicies between pods. ``otherwise`` is the fix if they allow all connections."""
    pairs = product(read_parties(kube, clients), read_parties(kube, servers))
    return explain_flows(kube, [Flow(client, server, port) for client, server in pairs], otherwise)


def explain_flows(kube: Kube, flows: Sequence[Flow], otherwise: str = "") -> Conclusion | None:
    """Return the NetworkPolicy that denies a connection, with a fix that allows the connection."""
    namespaces = {party.namespace for flow in flows for party in (flow.client, flow.server) if party.pod}
    policies = [policy for namespace in sorted(namespaces) for policy in kube.list("NetworkPolicy", namespace)]
    doubt = ""
    for flow, direction in product(flows, get_args(Direction)):
        decision = decide(policies, flow, direction)
        if decision.is_allowed is None:
            doubt = decision.text
        elif not decision.is_allowed:
            allowing = create_allowing([flow], direction, policies)
            check = PolicyCheck("denied", text=decision.text, context=kube.context, allowing=allowing)
            return Conclusion(decision.text, detect_denial(check).fix)
    if doubt:
        return Conclusion(doubt)
    return Conclusion(f"NetworkPolicies allow the connections to port {flows[0].port}", otherwise) if flows else None


def create_plugin_fix(kube: Kube) -> str:
    """Return the fix for packets that are dropped although NetworkPolicies allow them."""
    return (
        "find the rule of the network plugin or the nodes' firewall that drops the packets. "
        f"List the plugin's pods: {kubectl(kube.context, SYSTEM)} get pods -o wide"
    )


def explain_dns(kube: Kube) -> Conclusion | None:
    """Return why the cluster's DNS servers don't answer."""
    servers = list_pods(kube, SYSTEM, DNS_SELECTOR)
    if servers:
        return explain_unready(kube, servers) or quote_problem(kube, servers)
    for name in ("coredns", "kube-dns"):
        if deployment := kube.get(Ref("Deployment", name, SYSTEM)):
            return explain_replicas(kube, "Deployment", deployment)
    return Conclusion(f"{SYSTEM} has no pod with the label {DNS_SELECTOR}")


def explain_kube_proxy(kube: Kube) -> Conclusion | None:
    """Return why the addresses of Services don't work."""
    for selector in KUBE_PROXY_SELECTORS:
        if found := list_pods(kube, SYSTEM, selector):
            return explain_unready(kube, found) or quote_problem(kube, found)
    fix = "restart the program that implements Services on the nodes"
    return Conclusion(f"{SYSTEM} has no pod of kube-proxy or Cilium", fix)
