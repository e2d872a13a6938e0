"""Read the objects on the path from a pod to its DNS servers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.kubernetes import Manifest, is_ready
from meshkit.diagnosis.trace.plain.allowing import DNS_PORT
from meshkit.diagnosis.trace.plain.arguments import is_in_range
from meshkit.diagnosis.trace.plain.collect import backends, legs
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.path import Leg, PolicyCheck
from meshkit.diagnosis.trace.plain.pod.messages import Lookup
from meshkit.diagnosis.trace.plain.policies import Party

CACHE_LABELS = {"k8s-app": "node-local-dns"}
LINK_LOCAL = "169.254.0.0/16"


def read_dns_path(home: Objects, pod: Manifest, lookups: Sequence[Lookup]) -> Leg:
    """Return the DNS Service that a pod asks, and the decisions of the policies about its queries."""
    servers = lookups[0].servers if lookups else ()
    protocol = "TCP" if any(each.needs_tcp for each in lookups) else "UDP"
    if servers:
        service = next((s for s in home.search("Service") if s["spec"].get("clusterIP") in servers), None)
    else:
        uses_cluster = pod["spec"].get("dnsPolicy") == "ClusterFirst" and not pod["spec"].get("hostNetwork")
        service = home.get("Service", "kube-dns", "kube-system") if uses_cluster else None
    if service:
        leg = _read_service(home, pod, service, protocol, has_lookups=bool(lookups))
    else:
        leg = Leg(None, legs.read_egress(home, pod, [_create_server(home, s) for s in servers], DNS_PORT, protocol))
    return replace(leg, egress=_confirm(leg.egress), ingress=_confirm(leg.ingress)) if lookups else leg


def list_dns_pods(home: Objects) -> Sequence[Manifest]:
    """Return the pods of the cluster's DNS that are not terminating."""
    pods = home.list_pods("kube-system", {"k8s-app": "kube-dns"}) or ()
    return [each for each in pods if "deletionTimestamp" not in each["metadata"]]


def _read_service(home: Objects, pod: Manifest, service: Manifest, protocol: str, *, has_lookups: bool) -> Leg:
    """Check the path to a DNS Service, or to the cache that takes the Service's queries on the pod's node."""
    backend = backends.read_backend(home, service, "cluster IP", DNS_PORT, "UDP")
    leg = legs.read_local(home, pod, backend, protocol)
    is_cluster_dns = (backend.namespace, backend.name) == ("kube-system", "kube-dns")
    if not is_cluster_dns or not (cache := _find_cache(home, pod)):
        return leg
    address = service["spec"]["clusterIP"] if cache["spec"].get("hostNetwork") else cache["status"]["podIP"]
    server = replace(legs.create_party(home, address, cache), is_dns_cache=True)
    check = legs.read_egress(home, pod, [server], DNS_PORT, protocol)
    check = replace(check, text=f"the node's DNS cache takes the queries; {check.text}")
    if check.verdict == "denied" and leg.egress.verdict != "denied":
        # Some caches leave the Service's address alone, and some plugins allow all connections to the own node.
        check = replace(check, verdict="denied" if has_lookups else "unknown", is_doubted=True)
    return Leg(backend, check)


def _find_cache(home: Objects, pod: Manifest) -> Manifest | None:
    caches = home.list_pods("kube-system", CACHE_LABELS) or ()
    return next((c for c in caches if c["spec"].get("nodeName") == pod["spec"]["nodeName"] and is_ready(c)), None)


def _create_server(home: Objects, address: str) -> Party:
    if is_in_range(address, LINK_LOCAL):
        return Party(address, is_node=True, is_dns_cache=True)
    return Party(address, is_unidentified=home.is_partial)


def _confirm(check: PolicyCheck) -> PolicyCheck:
    """Turn a likely denial into a denial, because the lookups failed."""
    return replace(check, verdict="denied") if check.is_doubted else check
