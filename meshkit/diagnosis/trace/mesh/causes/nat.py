"""Detect that the NAT of the source's cluster has no free port for the destination's gateway.

Such a NAT drops the first packet of new connections, while open ones keep working. A new firewall rule has the same
effect, so the cause is certain only if the gateway's connections could have used up the ports.
"""

from __future__ import annotations

import shlex

from meshkit.base.model.problems import Problem, Problems
from meshkit.base.platforms import nat_ports
from meshkit.diagnosis.trace.engine.cause import Causes, Finding, Rank
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.causes import gateways
from meshkit.diagnosis.trace.mesh.causes.lost_pods import is_sent_to_lost_node
from meshkit.diagnosis.trace.mesh.evidence import Evidence

EXHAUSTED = "nat_ports_exhausted"

VISIBLE_SHARE = 3 / 8
"""The part of a node's ports that the gateway must be seen to use. Linux forgets closed connections after half of the
time for which a NAT holds their ports, and other pods use ports too."""

UNANSWERED_SHARE = 0.75
"""A few connections get ports that have just become free. A dead target of a load balancer fails fewer than this."""

CAUSES = Causes[Evidence]("network")


def is_certain(_: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether the other finding shows that the NAT, and not this finding, explains unanswered connections."""
    return finding.hop == "network" and other.code == EXHAUSTED and other.severity == "error"


def has_other_reason(evidence: Evidence, finding: Finding, other: Finding) -> bool:
    """Return whether the NAT or a lost node explains a finding about dropped packets."""
    return is_certain(evidence, finding, other) or is_sent_to_lost_node(evidence, finding, other)


def describe_doubt(evidence: Evidence) -> str:
    """Return an addition to a finding about a blocked port, if other pods may have used up a small NAT's ports."""
    if _describe_new_connections(evidence) and nat_ports.get_nat(evidence.source.platform) is not nat_ports.AWS:
        return "; open connections still work, so either the rule is new, or the NAT has no free port"
    return ""


def _describe_new_connections(evidence: Evidence) -> str:
    """Return which connections to the destination's gateway don't open while older ones work, or an empty string."""
    source = evidence.source
    forward = evidence.measurements.get(measurement_keys.FORWARD)
    has_open_connection = source.consul is not None and source.consul.peers is not None
    if not (forward and has_open_connection) or evidence.destination.is_gateway_internal:
        return ""
    if gateways.has_wrong_address(evidence) or evidence.destination.wrong_target_port:
        return ""
    by_service, _ = gateways.get_local_connections(evidence, evidence.destination)
    if not gateways.is_up(evidence.destination) or (by_service and not by_service.ok):
        return ""
    there = evidence.destination.datacenter
    if forward.reason == "timeout_connect" and forward.failed >= UNANSWERED_SHARE * forward.sent:
        return f"{forward.failed} of {forward.sent} new connections from {source.datacenter} to {there} time out"
    direct = evidence.measurements.get(measurement_keys.AT_REMOTE_GATEWAY)
    through = evidence.measurements.get(measurement_keys.END_TO_END)
    if direct and direct.ok and through and through.reason == "timeout_tls":
        return f"new connections from the gateway of {source.datacenter} to {there} time out, unlike another pod's"
    return ""


def _count_connections(evidence: Evidence) -> int:
    """Return the most connections to the destination that one gateway pod has open, or has closed recently."""
    proxy = evidence.source.gateway
    there = evidence.destination.datacenter
    prefixes = (f"cluster.{there}.internal.", f"cluster.server.{there}.consul.")
    totals = {name: value for name, value in proxy.totals.items() if name.startswith(prefixes)} if proxy else {}
    active = sum(value for name, value in totals.items() if name.endswith(".upstream_cx_active"))
    opening = sum(value for name, value in totals.items() if name.endswith(".upstream_rq_pending_active"))
    return max(active - opening, evidence.source.used_ports)


@CAUSES.add(
    EXHAUSTED,
    "the NAT of the source's cluster has no free port for the destination's gateway",
    symptom="new connections to the other datacenter time out, while open ones keep working",
    evidence="Consul's requests pass on an open connection, new connections from the gateway's node get no response, "
    "and the gateway has many open or recently closed connections to the same address",
    fix=nat_ports.UNKNOWN.hint,
    rank=Rank.ROOT,
)
def _detect_exhausted_ports(evidence: Evidence) -> Problems:
    source = evidence.source
    failure = _describe_new_connections(evidence)
    if not failure:
        return
    found = nat_ports.get_nat(source.platform)
    used = _count_connections(evidence)
    if used >= found.fewest_ports * VISIBLE_SHARE:
        text = f"{failure}, but open connections work; a gateway pod has {used} open or recently closed ones"
        yield Problem(text, source.datacenter, fix=found.hint.replace("CONTEXT", shlex.quote(source.context)))
