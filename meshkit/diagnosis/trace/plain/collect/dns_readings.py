"""Examine the path from a pod to its DNS servers, and ask each server on its own.

A query can pass a cache on the node, the DNS Service, one of its pods, and a server to which that pod forwards the
name. Retries and caches can hide for a while that one of them fails or disagrees. So the trace asks each of the pod's
servers, each pod behind the Service and each upstream server directly. CoreDNS's Corefile names the upstream servers
(https://coredns.io/plugins/forward/).
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from meshkit.base.kubernetes import Manifest, get_value, is_ready
from meshkit.base.model.federation import is_address
from meshkit.diagnosis.trace.plain.collect import policy_readings, service_backends
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, read_log
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.network_policies import DNS_PORT, Party
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Forwarding, NameServer
from meshkit.diagnosis.trace.plain.plain_arguments import Target, is_in_range
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Leg, PolicyCheck
from meshkit.diagnosis.trace.plain.pod.trace_messages import TIMEOUT, Lookup, Question
from meshkit.diagnosis.trace.plain.service_meshes import get_application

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
        leg = Leg(
            None, policy_readings.read_egress(home, pod, [_create_server(home, s) for s in servers], DNS_PORT, protocol)
        )
    return replace(leg, egress=_confirm(leg.egress), ingress=_confirm(leg.ingress)) if lookups else leg


def list_dns_pods(home: Objects) -> Sequence[Manifest]:
    """Return the pods of the cluster's DNS that are not terminating."""
    pods = home.list_pods("kube-system", {"k8s-app": "kube-dns"}) or ()
    return [each for each in pods if "deletionTimestamp" not in each["metadata"]]


def _read_service(home: Objects, pod: Manifest, service: Manifest, protocol: str, *, has_lookups: bool) -> Leg:
    """Check the path to a DNS Service, or to the cache that takes the Service's queries on the pod's node."""
    backend = service_backends.read_backend(home, service, "cluster IP", DNS_PORT, "UDP")
    leg = policy_readings.read_local(home, pod, backend, protocol)
    is_cluster_dns = (backend.namespace, backend.name) == ("kube-system", "kube-dns")
    if not is_cluster_dns or not (cache := _find_cache(home, pod)):
        return leg
    address = service["spec"]["clusterIP"] if cache["spec"].get("hostNetwork") else cache["status"]["podIP"]
    server = replace(policy_readings.create_party(home, address, cache), is_dns_cache=True)
    check = policy_readings.read_egress(home, pod, [server], DNS_PORT, protocol)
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


MAX_DNS_PODS = 12


def compare_name_servers(evidence: PlainEvidence, home: Objects, agent: Agent) -> None:
    """Add the servers' results to the evidence, if a lookup failed, needed a retry or was slow."""
    lookups = evidence.lookups
    if not lookups or not evidence.has_impaired_lookups:
        return
    good = next((each for each in lookups if each.addresses), None)
    name = f"{good.names[-1]}." if good else evidence.target.host
    servers = lookups[0].servers
    questions = {NameServer(f"DNS server {each}"): Question(name, each, tries=1) for each in servers if servers[1:]}
    service = evidence.dns.backend or read_dns_path(home, evidence.pod, lookups).backend
    endpoints = service.ready[:MAX_DNS_PODS] if service else []
    for each in endpoints:
        text = f"DNS {each}" + (f" on node {each.node}" if each.node else "")
        questions[NameServer(text, is_pod=True)] = Question(name, each.address, port=each.port, tries=1)
    results = agent.run([*questions.values()] * MIN_SAMPLES)
    evidence.name_servers = {server: results[place :: len(questions)] for place, server in enumerate(questions)}


CONFIG_MAPS = ("coredns", "coredns-custom")
MAX_SERVERS = 8
LOG_S = 300.0
LOGGED_SERVER = re.compile(r"plugin/errors: .* read udp \S+->(\S+): [a-z/: ]+$")

Server = tuple[str, int]


def compare_forwarders(evidence: PlainEvidence, home: Objects, agent: Agent) -> None:
    """Add the servers' answers, if lookups are impaired or if there are several servers."""
    if not evidence.uses_cluster_dns or not (name := _choose_name(evidence, home)):
        return
    if not (forward := find_forward(_read_files(home), name)):
        return
    if not evidence.has_impaired_lookups and len(forward.servers) <= 1:
        return
    if agent.resolve(Question("kubernetes.default.svc", tries=2)).error:
        return  # the queries don't even reach the cluster's DNS
    pods = list_dns_pods(home)
    servers = (forward.servers or _read_logged_servers(home))[:MAX_SERVERS]
    evidence.forwarding = forwarding = Forwarding(name, forward.config_map, forward.is_sequential)
    if pods and servers:
        forwarding.egress = _check_egress(home, pods[0], servers[0])
    if any(_check_egress(home, evidence.pod, each).verdict not in ("allowed", "absent") for each in servers):
        evidence.unavailable["the upstream DNS servers"] = "NetworkPolicies may keep the source pod from asking them"
        return
    questions = [Question(f"{name}.", address, port=port, tries=2) for address, port in servers]
    results = agent.run(questions * MIN_SAMPLES)
    forwarding.answers = {each.server: results[place :: len(questions)] for place, each in enumerate(questions)}


def _choose_name(evidence: PlainEvidence, home: Objects) -> str:
    """Return the name that leaves the cluster, or an empty string. A lookup can already hang at a search domain."""
    host = evidence.target.host
    if alias := get_value(service_backends.find_service(home, host), "spec.externalName"):
        return str(alias).rstrip(".")
    if evidence.is_cluster_name:
        return ""
    ended = (each.names[-1] for each in evidence.lookups if each.addresses or each.error == TIMEOUT)
    name = next(ended, host.rstrip("."))
    return "" if ".svc." in name else name


def _read_files(home: Objects) -> dict[str, str]:
    found = {name: get_value(home.get("ConfigMap", name, "kube-system"), "data") or {} for name in CONFIG_MAPS}
    return {
        name: "\n".join(text for key, text in data.items() if key == "Corefile" or key.endswith(".server"))
        for name, data in found.items()
    }


def _read_logged_servers(home: Objects) -> list[Server]:
    """Return the servers in the errors of CoreDNS. No object shows the servers in a node's resolv.conf."""
    logs = [read_log(home.kube, pod, get_application(pod)["name"], LOG_S) for pod in list_dns_pods(home)[:2]]
    named = {each for log in logs for line in log for each in LOGGED_SERVER.findall(line)}
    return [server for each in sorted(named) if (server := _parse_server(each))]


def _check_egress(home: Objects, pod: Manifest, server: Server) -> PolicyCheck:
    address, port = server
    if backend := service_backends.find_by_address([home], address, Target(address, port, "dns"), lambda _: False):
        return policy_readings.read_local(home, pod, backend, "UDP").egress
    return policy_readings.read_egress(home, pod, [Party(address)], port, "UDP")


FORWARD = re.compile(r"(?m)^[ \t]*forward[ \t]+(\S+)[ \t]+([^{\n]+)(?:\{([^}]*)\})?")
SERVER = re.compile(r"(?:dns://)?\[?(.+?)\]?(?::(\d{1,5}))?")


class Forward(NamedTuple):
    """A forward directive. ``servers`` has only those that take plain DNS, and none from a file."""

    config_map: str
    servers: list[tuple[str, int]]
    is_sequential: bool


def find_forward(files: Mapping[str, str], name: str) -> Forward | None:
    """Return the directive for a name, or None if CoreDNS may answer itself. ``files`` has each ConfigMap's text."""
    blocks = [
        (len(zone), config_map, body)
        for config_map, text in files.items()
        for zone, body in _split_blocks(text)
        if _is_in_zone(name, zone)
    ]
    _, config_map, body = max(blocks, default=(0, "", ""))
    own_zones = " ".join(re.findall(r"(?m)^[ \t]*(?:kubernetes|except)[ \t]+([^{\n]+)", body)).split()
    has_record = name in FORWARD.sub("", body).split()  # as with the plugins hosts and rewrite
    if has_record or any(_is_in_zone(name, each) for each in own_zones):
        return None
    for zone, targets, options in FORWARD.findall(body):
        if _is_in_zone(name, zone):
            servers = [server for each in targets.split() if (server := _parse_server(each))]
            return Forward(config_map, [] if "force_tcp" in options else servers, "sequential" in options)
    return None


def _parse_server(text: str) -> tuple[str, int] | None:
    """Return the address and the port of a server, or None for a file or another transport."""
    if is_address(text):
        return text, DNS_PORT
    found = SERVER.fullmatch(text)
    return (found[1], int(found[2] or DNS_PORT)) if found and is_address(found[1]) else None


def _split_blocks(text: str) -> Iterator[tuple[str, str]]:
    """Yield each zone with the body of its server block."""
    text = re.sub(r"#.*|\{\$\w+\}", "", text)
    depth = 0
    start = 0
    zones: list[str] = []
    for brace in re.finditer(r"[{}]", text):
        depth += 1 if brace[0] == "{" else -1
        if (brace[0], depth) == ("{", 1):
            zones = text[start : brace.start()].rpartition("\n")[2].replace(",", " ").split()
            start = brace.end()
        elif depth == 0:
            yield from ((each.removeprefix("dns://").partition(":")[0], text[start : brace.start()]) for each in zones)
            start = brace.end()


def _is_in_zone(name: str, zone: str) -> bool:
    return zone == "." or f".{name}".endswith(f".{zone.lower().rstrip('.')}")
