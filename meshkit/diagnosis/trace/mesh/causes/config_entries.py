"""Detect config entries of the path that differ between its datacenters."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.mesh import measurement_keys, settings
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.config_entries import INTENTIONS

MISMATCHES = frozenset({"protocol_mismatch", "tls_differs", "sni_unknown", "gateway_unknown_service"})
"""Causes that can result from different entries at the two ends of a path."""

SETTINGS = frozenset(
    {
        "chain_invalid",
        "connect_timeout_short",
        "gateway_mode_none",
        "intention_permissions",
        "redirect_dead",
        "request_timeout_short",
        "subset_missing",
    }
)
"""Causes that can result from an outdated entry in a secondary datacenter."""

CAUSES = Causes[Evidence]("lookup")


def _can_cause(evidence: Evidence, difference: Finding, other: Finding) -> bool:
    """Return whether different config entries can be the reason for another finding."""
    is_outdated = any(side.datacenter == other.datacenter and not side.primary for side in evidence.sides)
    can_follow = other.code in MISMATCHES or (other.code in SETTINGS and is_outdated)
    return difference.severity == "suspected" and can_follow


@CAUSES.add(
    "config_differs",
    "a config entry of the path differs between the datacenters",
    symptom="the Envoys at the two ends use different protocols, routes or settings, or ignore a change",
    evidence="the two datacenters return different service-defaults, resolvers, routers, splitters, intentions, "
    "proxy-defaults or mesh entries",
    fix="wait a minute. If the entries still differ, search the server log for replication errors: "
    "{server_logs} | grep -i replicat",
    severity="suspected",
    leads_to=_can_cause,
)
def _detect_difference(evidence: Evidence) -> Problems:
    """Report differences as suspected causes only if the network works, because replication needs it too."""
    secondary = evidence.destination if evidence.source.primary else evidence.source
    connections = (evidence.measurements.get(name) for name in measurement_keys.BOTH_DIRECTIONS)
    can_explain = not evidence.succeeded and all(found is None or found.ok for found in connections)
    actions = {side.consul.rule.action for side in evidence.sides if side.consul and side.consul.rule}
    problem = f"; {secondary.consul.replication}" if secondary.consul and secondary.consul.replication else ""
    for kind, name, difference in settings.list_differences(evidence):
        if kind == INTENTIONS and len(actions) > 1:
            continue  # intention_not_replicated reports it
        text = f"{kind} {name} {difference}{problem}"
        if can_explain:
            yield Problem(text, secondary.datacenter)
        else:
            yield Problem(text, secondary.datacenter, "control plane", severity="warning")
