"""Test whether the wrong server answers, because the hosts file or a search domain hides a name's address."""

from __future__ import annotations

from dataclasses import replace

from meshkit.trace.plain.collect.agent import Agent
from meshkit.trace.plain.collect.variations import vary_address
from meshkit.trace.plain.diagnosis import CERTIFICATE_CODES
from meshkit.trace.plain.evidence import PlainEvidence
from meshkit.trace.plain.findings import find_causes
from meshkit.trace.plain.pod.messages import Request


def measure(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Verify the certificate at the name's own address, if clients must reject the certificate that they get."""
    if not any(each.certificate for each in evidence.attempts):
        return
    if any(each.code in CERTIFICATE_CODES and each.severity == "error" for each in find_causes(evidence)):
        verified = replace(request, verify=True, ca=evidence.options.ca)
        for variation, varied in vary_address(evidence, agent, verified):
            evidence.variations[variation] = agent.run([varied])
