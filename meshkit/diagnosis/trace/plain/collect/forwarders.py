"""Ask each server to which the cluster's DNS forwards the name. A cache can hide for a while that they disagree."""

from __future__ import annotations

import re

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.diagnosis.trace.plain import corefile
from meshkit.diagnosis.trace.plain.arguments import Target
from meshkit.diagnosis.trace.plain.circumstances import Forwarding
from meshkit.diagnosis.trace.plain.collect import backends, legs
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.dns_path import list_dns_pods
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.collect.pod_files import read_log
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import MIN_SAMPLES
from meshkit.diagnosis.trace.plain.path import PolicyCheck
from meshkit.diagnosis.trace.plain.pod.messages import TIMEOUT, Question
from meshkit.diagnosis.trace.plain.policies import Party
from meshkit.diagnosis.trace.plain.sidecars import get_application

CONFIG_MAPS = ("coredns", "coredns-custom")
MAX_SERVERS = 8
LOG_S = 300.0
LOGGED_SERVER = re.compile(r"plugin/errors: .* read udp \S+->(\S+): [a-z/: ]+$")

Server = tuple[str, int]


def compare(evidence: PlainEvidence, home: Objects, agent: Agent) -> None:
    """Add the servers' answers, if lookups are impaired or if there are several servers."""
    if not evidence.uses_cluster_dns or not (name := _choose_name(evidence, home)):
        return
    if not (forward := corefile.find_forward(_read_files(home), name)):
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
    if alias := get_value(backends.find_service(home, host), "spec.externalName"):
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
    return [server for each in sorted(named) if (server := corefile.parse_server(each))]


def _check_egress(home: Objects, pod: Manifest, server: Server) -> PolicyCheck:
    address, port = server
    if backend := backends.find_by_address([home], address, Target(address, port, "dns"), lambda _: False):
        return legs.read_local(home, pod, backend, "UDP").egress
    return legs.read_egress(home, pod, [Party(address)], port, "UDP")
