"""Ask each of the pod's DNS servers, and each pod behind the DNS Service, on its own."""

from __future__ import annotations

from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.dns_path import read_dns_path
from meshkit.diagnosis.trace.plain.collect.objects import Objects
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import MIN_SAMPLES, NameServer
from meshkit.diagnosis.trace.plain.pod.messages import Question

MAX_PODS = 12


def compare(evidence: PlainEvidence, home: Objects, agent: Agent) -> None:
    """Add the servers' results to the evidence, if a lookup failed, needed a retry or was slow."""
    lookups = evidence.lookups
    if not lookups or not evidence.has_impaired_lookups:
        return
    good = next((each for each in lookups if each.addresses), None)
    name = f"{good.names[-1]}." if good else evidence.target.host
    servers = lookups[0].servers
    questions = {NameServer(f"DNS server {each}"): Question(name, each, tries=1) for each in servers if servers[1:]}
    service = evidence.dns.backend or read_dns_path(home, evidence.pod, lookups).backend
    endpoints = service.ready[:MAX_PODS] if service else []
    for each in endpoints:
        text = f"DNS {each}" + (f" on node {each.node}" if each.node else "")
        questions[NameServer(text, is_pod=True)] = Question(name, each.address, port=each.port, tries=1)
    results = agent.run([*questions.values()] * MIN_SAMPLES)
    evidence.name_servers = {server: results[place :: len(questions)] for place, server in enumerate(questions)}
