"""Read the policies on both sides of a connection: NetworkPolicies, their rivals, and Istio's settings.

Policies see addresses after their translation. From another cluster, a client can have its own address or a node's,
so each of them is checked. A policy of another kind, such as Cilium's or Calico's, can override NetworkPolicies,
and makes the decision unknown. Istio can also reject a connection for its TLS mode, its host or its identity.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value, is_selected
from meshkit.base.protocols.header_fields import find_value
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, find_workload
from meshkit.diagnosis.trace.plain.network_policies import (
    Direction,
    Flow,
    Party,
    Plugin,
    create_allowing,
    decide_with,
    find_plugin,
)
from meshkit.diagnosis.trace.plain.plain_arguments import is_private
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg, PolicyCheck, PolicyVerdict
from meshkit.diagnosis.trace.plain.service_meshes import Authorization

NAMESPACED_KINDS = (
    "ciliumnetworkpolicies.v2.cilium.io",
    "networkpolicies.v1.crd.projectcalico.org",
    "networkpolicies.v1beta1.crd.antrea.io",
    "fqdnnetworkpolicies.v1alpha1.networking.gke.io",
    "applicationnetworkpolicies.v1alpha1.networking.k8s.aws",
)
CLUSTER_KINDS = (
    "ciliumclusterwidenetworkpolicies.v2.cilium.io",
    "globalnetworkpolicies.v1.crd.projectcalico.org",
    "clusternetworkpolicies.v1beta1.crd.antrea.io",
    "adminnetworkpolicies.v1alpha1.policy.networking.k8s.io",
    "baselineadminnetworkpolicies.v1alpha1.policy.networking.k8s.io",
    "clusternetworkpolicies.v1alpha2.policy.networking.k8s.io",
    "clusternetworkpolicies.v1alpha1.networking.k8s.aws",
)
"""Kinds of policies that can override NetworkPolicies."""


class OtherPolicy(NamedTuple):
    """A policy of one of these kinds. ``name`` is None if the user can't list the kind."""

    kind: str
    name: str | None

    def __str__(self) -> str:
        return f"unreadable {self.kind}" if self.name is None else f"{self.kind}/{self.name}"


def read_local(objects: Objects, pod: Manifest, backend: Backend, protocol: str = "TCP") -> Leg:
    """Check a connection within a cluster."""
    client = create_party(objects, pod["status"].get("podIP", ""), pod)
    service = backend if backend.entrance == "cluster IP" and backend.spec.get("clusterIP", "None") != "None" else None
    flows = [Flow(client, _create_server(objects, backend, e), e.port, protocol, service) for e in backend.ready]
    if backend.endpoints is None:
        flows = [Flow(client, Party(str(backend), is_unidentified=True), backend.port, protocol, service)]
    # Policies never block a pod's own node.
    filtered = [each for each in flows if get_value(each.server.pod, "status.hostIP") != client.address]
    ingress = _check(objects, filtered, "ingress")
    if ingress.verdict == "denied" and len(filtered) < len(flows):
        ingress = replace(ingress, verdict="partly")
    return Leg(backend, _check(objects, flows, "egress"), ingress)


def read_egress(
    objects: Objects, pod: Manifest, peers: Sequence[Party], port: int, protocol: str = "TCP"
) -> PolicyCheck:
    """Check a connection to addresses that are not known to be in the cluster."""
    client = create_party(objects, pod["status"].get("podIP", ""), pod)
    return _check(objects, [Flow(client, peer, port, protocol) for peer in peers], "egress")


def read_ingress(objects: Objects, pod: Manifest, backend: Backend, address: str, protocol: str = "TCP") -> PolicyCheck:
    """Check a connection from another cluster, with each address that the client can have after translation."""
    own = Party(pod["status"]["podIP"])
    node = Party(pod["status"]["hostIP"])
    clients = [own, node]
    if backend.is_external:
        clients = [node if is_private(address) else Party("the source's public address", is_unidentified=True)]
        if backend.spec.get("externalTrafficPolicy") != "Local":
            nodes = [each for each in objects.get_node_addresses() if is_private(each)]
            hosts = {get_value(each, "status.hostIP") for each in backend.pods or ()} - {None}
            clients += [Party(each, is_node=True) for each in nodes or sorted(hosts)]
    servers = [(_create_server(objects, backend, each), each.port) for each in backend.ready]

    def check(parties: Sequence[Party]) -> PolicyCheck:
        flows = [Flow(client, server, port, protocol) for client in parties for server, port in servers]
        return _check(objects, flows, "ingress")

    found = check(clients)
    likely = check(clients[:1])
    if not backend.is_external:
        return replace(likely, verdict=found.verdict, text=found.text)
    if found.is_doubted:
        return replace(found, is_translated=True)
    return replace(
        found, denied=likely.denied, is_translated=True, allows_pod_address=check([own]).verdict == "allowed"
    )


def _create_server(objects: Objects, backend: Backend, endpoint: Endpoint) -> Party:
    if not endpoint.pod:
        return Party(endpoint.address, is_unidentified=bool(endpoint.node))
    party = create_party(objects, endpoint.address, endpoint.pod)
    return replace(party, selectors=[{"matchLabels": backend.spec.get("selector")}])


def create_party(objects: Objects, address: str, pod: Manifest) -> Party:
    """Return a pod as policies see it."""
    if pod["spec"].get("hostNetwork"):
        return Party(address, is_node=True)
    namespace = objects.get("Namespace", pod["metadata"]["namespace"])
    return Party(address, pod, get_labels(namespace) if namespace else None)


def _check(objects: Objects, flows: Sequence[Flow], direction: Direction) -> PolicyCheck:
    own = next((party for flow in flows if (party := flow.get_sides(direction)[0]).pod), None)
    if not own or not own.pod:
        return PolicyCheck()
    policies = objects.list("NetworkPolicy", own.namespace)
    if policies is None:
        return PolicyCheck("unknown", f"can't read the NetworkPolicies in namespace {own.namespace}")
    check = _evaluate(objects, policies, flows, direction)
    if not (others := list(_find_other_policies(objects, own.pod, direction))):
        return check
    text = f"{', '.join(map(str, others[:3]))} may also apply; {check.text}"
    if (check.verdict == "denied" or check.is_doubted) and all(each.name is None for each in others):
        # Managed clusters define these kinds whether or not anything uses them.
        return replace(check, verdict="unknown", text=text, is_suspect=True, is_doubted=True)
    return PolicyCheck("unknown", text, is_suspect=check.verdict != "allowed")


def _evaluate(
    objects: Objects, policies: Sequence[Manifest], flows: Sequence[Flow], direction: Direction
) -> PolicyCheck:
    plugin = _read_plugin(objects) if policies else ""
    if plugin == "Cilium":
        flows = [_mark_node(objects, flow, direction) for flow in flows]
    decisions = [decide_with(plugin, policies, flow, direction) for flow in flows]
    worst = min(decisions, key=lambda each: (not each.is_doubted, (False, None, True).index(each.is_allowed)))
    closed = [flow for flow, each in zip(flows, decisions, strict=True) if each.is_allowed is False or each.is_doubted]
    if not closed:
        return PolicyCheck("allowed" if worst.is_allowed else "unknown", worst.text)
    known = [_add_workloads(objects, flow) for flow in closed if not flow.client.is_unidentified]
    verdict: PolicyVerdict = "unknown"
    if not worst.is_doubted:
        verdict = "denied" if len(closed) == len(flows) else "partly"
    return PolicyCheck(
        verdict,
        worst.text,
        objects.context,
        allowing=create_allowing(known, direction, policies, plugin) if known else {},
        denied=frozenset(flow.server.address for flow in closed),
        is_suspect=worst.is_doubted,
        is_doubted=worst.is_doubted,
    )


def _read_plugin(objects: Objects) -> Plugin:
    with suppress(MeshkitError):  # the search for other kinds of policies reports this error
        return find_plugin(objects.kube.api_groups())
    return ""


def _mark_node(objects: Objects, flow: Flow, direction: Direction) -> Flow:
    own, peer = flow.get_sides(direction)
    if not peer.pod and peer.address in objects.get_node_addresses():
        return flow.with_sides(direction, own, replace(peer, is_node=True))
    return flow


def _add_workloads(objects: Objects, flow: Flow) -> Flow:
    def add(party: Party) -> Party:
        workload = find_workload(objects, party.pod) if party.pod else None
        return replace(party, selectors=[*party.selectors, workload["spec"]["selector"]]) if workload else party

    return replace(flow, client=add(flow.client), server=add(flow.server))


def _find_other_policies(objects: Objects, pod: Manifest, direction: Direction) -> Iterator[OtherPolicy]:
    for kind in (*NAMESPACED_KINDS, *CLUSTER_KINDS):
        plural, _, group = kind.split(".", 2)
        found = objects.list_custom(kind, pod["metadata"]["namespace"] if kind in NAMESPACED_KINDS else "")
        if found is None:
            yield OtherPolicy(f"{plural}.{group}", None)
        for each in found or ():
            if _may_apply(each, pod, direction):
                yield OtherPolicy(f"{plural}.{group}", get_name(each))


def _may_apply(policy: Manifest, pod: Manifest, direction: Direction) -> bool:
    """Return False only if a policy selects other pods, or if a Cilium policy has no rules in this direction."""
    spec = policy.get("spec") or {}
    if "podSelector" in spec:
        return is_selected(spec["podSelector"], get_labels(pod))
    if "specs" in policy or "endpointSelector" not in spec:
        return True
    labels = get_value(policy, "spec.endpointSelector.matchLabels") or {}
    ordinary = {key: value for key, value in labels.items() if ":" not in key and not key.startswith("io.")}
    return any(key.startswith(direction) for key in spec) and is_selected({"matchLabels": ordinary}, get_labels(pod))


ISTIO_ROOT = "istio-system"
AUTHENTICATIONS = "peerauthentications.v1beta1.security.istio.io"
AUTHORIZATIONS = "authorizationpolicies.v1beta1.security.istio.io"
SIDECARS, ENTRIES = (f"{kind}.v1beta1.networking.istio.io" for kind in ("sidecars", "serviceentries"))


def find_strict_mtls(objects: Objects, pod: Manifest, port: int) -> str:
    """Return the PeerAuthentication that requires mutual TLS on a pod's port, or an empty string."""
    for each in _list_applied(objects, AUTHENTICATIONS, pod, "spec.selector.matchLabels"):
        for mode in (get_value(each, f"spec.portLevelMtls.{port}.mode"), get_value(each, "spec.mtls.mode")):
            if mode not in (None, "UNSET"):
                return (
                    f"PeerAuthentication {each['metadata']['namespace']}/{get_name(each)}" if mode == "STRICT" else ""
                )
    return ""


def read_authorization(objects: Objects, evidence: PlainEvidence) -> Authorization | None:
    """Return the AuthorizationPolicies of the destination's pod, with what the trace knows about its request."""
    endpoint = next((each for each in evidence.backend.ready if each.pod), None) if evidence.backend else None
    if not endpoint or not endpoint.pod:
        return None
    applied = _list_applied(objects, AUTHORIZATIONS, endpoint.pod, "spec.selector.matchLabels")
    policies = [each for each in applied if {"targetRef", "targetRefs"}.isdisjoint(each.get("spec") or ())]
    attributes = {"ports": str(endpoint.port), "methods": "POST" if evidence.protocol == "grpc" else "GET"}
    if not evidence.route:  # an ingress controller has its own identity, and can change the request
        attributes |= _describe_request(evidence)
    return Authorization(policies, attributes)


def _describe_request(evidence: PlainEvidence) -> dict[str, str]:
    attributes = {"hosts": (find_value(evidence.headers, "host") or evidence.target.authority).lower()}
    if evidence.protocol != "grpc":
        attributes["paths"] = evidence.target.path.partition("?")[0]
    if not evidence.headers and "?" not in evidence.target.path:
        attributes["requestPrincipals"] = ""
    if evidence.mesh != "Istio":
        attributes |= {"principals": "", "namespaces": ""}
    if evidence.is_remote:
        return attributes
    if evidence.mesh == "Istio":
        namespace = evidence.pod["metadata"]["namespace"]
        account = evidence.pod["spec"].get("serviceAccountName") or "default"
        attributes |= {"principals": f"cluster.local/ns/{namespace}/sa/{account}", "namespaces": namespace}
    if evidence.via == "ephemeral" and evidence.backend and not evidence.backend.is_external:
        attributes["ipBlocks"] = evidence.pod["status"]["podIP"]
    return attributes


def find_registry_only(objects: Objects, pod: Manifest, host: str) -> str:
    """Return the object that sets REGISTRY_ONLY for a pod, unless a ServiceEntry may cover the host."""
    entries = objects.list_custom(ENTRIES)
    patterns = [name for each in entries or () for name in get_value(each, "spec.hosts") or ()]
    is_listed = any(host == name or (name.startswith("*") and host.endswith(name[1:])) for name in patterns)
    if entries is None or is_listed or any(get_value(each, "spec.addresses") for each in entries):
        return ""
    if sidecars := _list_applied(objects, SIDECARS, pod, "spec.workloadSelector.labels"):
        sidecar = sidecars[0]
        if mode := get_value(sidecar, "spec.outboundTrafficPolicy.mode"):
            return f"Sidecar {sidecar['metadata']['namespace']}/{get_name(sidecar)}" if mode == "REGISTRY_ONLY" else ""
    revision = (pod["metadata"].get("annotations") or {}).get("istio.io/rev", "default")
    name = "istio" if revision == "default" else f"istio-{revision}"
    settings = get_value(objects.get("ConfigMap", name, ISTIO_ROOT), "data.mesh") or ""
    return f"ConfigMap {ISTIO_ROOT}/{name}" if re.search(r"(?m)^[^#\n]*mode\W+REGISTRY_ONLY", settings) else ""


def _list_applied(objects: Objects, kind: str, pod: Manifest, selector: str) -> list[Manifest]:
    """Return the objects for the workload, then those for its namespace, then those for the mesh."""
    own = objects.list_custom(kind, pod["metadata"]["namespace"]) or ()
    matching = [each for each in own if is_selected({"matchLabels": get_value(each, selector)}, get_labels(pod))]
    shared = [each for each in objects.list_custom(kind, ISTIO_ROOT) or () if not get_value(each, selector)]
    return [*sorted(matching, key=lambda each: not get_value(each, selector)), *shared]
