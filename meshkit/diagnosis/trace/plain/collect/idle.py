"""Test an idle connection on request, and list what the protocol leaves untested."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.protocols.urls import OVER_HTTP, OVER_HTTP2
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.pod.messages import CLOSED, RESET, Request

PAUSE_S = 0.5


def measure(evidence: PlainEvidence, agent: Agent, request: Request) -> None:
    """Add the results of two idle connections, or the reason why they show nothing."""
    untested = " and large packets" if evidence.options.idle_s else ", large packets and idle connections"
    if evidence.tested == "connection":
        evidence.unavailable[f"response{untested}"] = "the trace only opened TCP connections"
    elif evidence.protocol not in OVER_HTTP:
        evidence.unavailable[f"login{untested}"] = "the trace sends only the first message"
    if evidence.options.idle_s:
        evidence.idle_obstacle = _find_obstacle(evidence) or _run(evidence, agent, request)


def _find_obstacle(evidence: PlainEvidence) -> str:
    return "UDP has no connections" if evidence.transport == "UDP" else evidence.risk


def _run(evidence: PlainEvidence, agent: Agent, request: Request) -> str:
    """Return why the results show nothing, or an empty string. HTTP clients expect servers to close connections."""
    idle = replace(request, idle_s=evidence.options.idle_s)
    results = agent.run([idle, idle], [PAUSE_S])
    # nginx can reset a connection on which no request arrives.
    endings = (CLOSED, RESET) if evidence.protocol in OVER_HTTP2 else (CLOSED,)
    if all(each.error in endings and each.idle_limit_s for each in results):
        return f"the server or a proxy closed the unused connection after {results[0].idle_limit_s:.0f} s"
    evidence.variations[Variation.IDLE] = results
    return "" if any(each.ok for each in results) else f"the connections failed ({results[0]})"
