"""Detect packets that get lost between two nodes of a cluster."""

from __future__ import annotations

from typing import NamedTuple

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes.differences import has_worked
from meshkit.diagnosis.trace.plain.causes.endpoints import has_overflow
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.path import Endpoint
from meshkit.diagnosis.trace.plain.pod.messages import REFUSED

CAUSES = Causes[PlainEvidence]("network")


class Crossing(NamedTuple):
    """A connection from the source's or the ingress controller's node to a pod on another node."""

    node: str
    endpoint: Endpoint


def find_crossing(e: PlainEvidence) -> Crossing | None:
    """Return a connection between two nodes that fails, or that may fail behind an ingress controller."""
    if e.is_remote or not e.backend or not e.first.backend or not e.leg.is_allowed or e.transport != "TCP":
        return None
    if e.leg is e.first:
        nodes = [e.pod["spec"]["nodeName"]]
        endpoints = [each for each, found in e.direct.items() if all(attempt.stage == "connect" for attempt in found)]
        if not e.direct and e.always_fails("connect"):
            endpoints = e.backend.ready
    else:
        nodes = [each.node for each in e.first.backend.ready]
        endpoints = e.backend.ready if e.may_not_connect else []
    pairs = (Crossing(node, each) for node in nodes for each in endpoints if each.pod)
    return next((each for each in pairs if each.node and each.endpoint.node not in ("", each.node)), None)


@CAUSES.add(
    "blocked_between_nodes",
    "connections to a healthy pod fail between two nodes",
    symptom="requests work only if the client and the server are on the same node",
    evidence="the pod accepts connections from its own node, but not from the client's node",
    fix="allow TCP port {port} between the nodes in their security group or firewall",
    severity="suspected",
)
def _detect_blocked_between_nodes(e: PlainEvidence) -> Problems:
    worked = {origin.kind: has_worked(found) for origin, found in e.origins.items()}
    crossing = find_crossing(e)
    if not crossing or not worked.get("destination node") or worked.get("pod") or has_overflow(e):
        return
    if e.leg is not e.first and worked.get("proxy node", True):
        return
    node, endpoint = crossing
    text = f"{endpoint} is reachable on port {endpoint.port} from its node {endpoint.node}, but not from node {node}"
    others = e.variations.get(Variation.UNUSED_PORT, ())
    if any(each.stage != "connect" or each.error == REFUSED for each in others):
        yield Problem(f"{text}; packets to another port arrive", names={"port": str(endpoint.port)})
    else:
        fix = f"allow the pod network's traffic, including TCP port {endpoint.port}, between {node} and {endpoint.node}"
        yield Problem(text + ("; packets to another port get lost too" if others else ""), fix=fix)
