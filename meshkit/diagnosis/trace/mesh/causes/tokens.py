"""Detect ACL tokens that lack a right on the path, and proxies whose token no longer exists.

A proxy keeps its configuration for a while after its token has lost a right. So a missing right is an error only if
the proxy shows the effect, and otherwise a warning.
"""

from __future__ import annotations

from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import components, measurement_keys, request_progress, settings
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.diagnosis.trace.mesh.token_check import DNS, REPLICATION, Need, TokenCheck
from meshkit.mesh.consul.envoy_admin import Proxy

MAX_RIGHTS = 4
OWN_DESCRIPTION = "meshkit: "
"""The start of the descriptions of the tokens that meshkit creates."""

EMPTY_ANSWERS = frozenset({"name_not_found", "name_no_data"})
"""Consul answers like this if the token may not read a service or its nodes."""

CAUSES = Causes[Evidence]("source sidecar")


def is_dns_denied(evidence: Evidence) -> bool:
    """Return whether the DNS token's missing rights explain a failed lookup."""
    lookup = evidence.measurements.get(measurement_keys.DNS)
    is_empty = lookup is not None and lookup.reason in EMPTY_ANSWERS and evidence.source.dns_forwards is not False
    return is_empty and any(check.holder == DNS and check.unmet for check in evidence.tokens)


@CAUSES.add(
    "token_lacks_right",
    "an ACL token lacks a right that the path needs",
    symptom="Consul hides services and nodes without an error, so Envoys have no endpoint and DNS finds no name",
    evidence="Consul denies a right to the token of a sidecar, of a mesh gateway, of DNS or of replication. "
    "This is a warning while the proxy still has its old configuration",
    fix="give the token the missing right in the datacenter that the evidence names, then restart the proxy's pod",
)
def _detect_missing_right(evidence: Evidence) -> Problems:
    proxies: dict[str, tuple[Proxy, Hop]] = {hop: (proxy, hop) for proxy, _, hop in components.envoys(evidence)}
    for check in evidence.tokens:
        if not (check.unmet or check.partly_met):
            continue
        hop: Hop = "lookup"
        if check.holder == DNS:
            if not is_dns_denied(evidence):
                continue
            is_error = evidence.by_name
        elif check.holder == REPLICATION:
            is_error = not evidence.succeeded and any(settings.list_differences(evidence))
            hop = "lookup" if is_error else "control plane"
        else:
            proxy, hop = proxies[check.holder]
            is_error = bool(check.unmet) and _is_affected(evidence, proxy, hop)
        severity: Severity | None = None if is_error else "warning"
        yield Problem(_describe(check), check.datacenter, hop, severity=severity, fix=_create_fix(check))


def _is_affected(evidence: Evidence, proxy: Proxy, hop: Hop) -> bool:
    """Return whether an Envoy lacks the part of its configuration that the path needs."""
    if not proxy.configured:
        return True
    if hop == "destination sidecar":
        return request_progress.has_denied(proxy)
    clusters = request_progress.find_target_clusters(proxy, evidence)
    # Consul marks a gateway as unhealthy for a service of which the token sees no instance.
    usable = ([reason for _, _, reason in cluster.endpoints if "unhealthy" not in reason] for cluster in clusters)
    return not clusters or not all(usable)


def _describe(check: TokenCheck) -> str:
    token = f"token {check.accessor}" + (f" ({check.description})" if check.description else "")
    owner = f"{check.holder} in {check.datacenter}" if check.holder in (DNS, REPLICATION) else f"the {check.holder}"
    reasons = list(check.scopes)
    if check.is_replaced:
        reasons = ["it is a local token, so other datacenters use the anonymous token instead"]
    return "; ".join((f"{owner} uses {token}, which lacks {_list_rights(check)}", *reasons))


def _list_rights(check: TokenCheck) -> str:
    needs: tuple[Need, ...] = (*check.unmet, *check.partly_met)
    rights = list(dict.fromkeys(str(right) for need in needs for right in need))
    return ", ".join(rights[:MAX_RIGHTS]) + (f" and {len(rights) - MAX_RIGHTS} more" if rights[MAX_RIGHTS:] else "")


def _create_fix(check: TokenCheck) -> str:
    if check.description.startswith(OWN_DESCRIPTION):
        return "restore the token and its policy: meshkit federate"
    then = "" if check.holder in (DNS, REPLICATION) else ", then restart the pod"
    if check.is_replaced:
        return f"use a global token, or give the anonymous token {_list_rights(check)}{then}"
    if check.scopes:
        return (
            f"remove Datacenters from the token's identity or policy, or add a policy with {_list_rights(check)}{then}"
        )
    return f"add a policy with {_list_rights(check)} to token {check.accessor}{then}"


@CAUSES.add(
    "proxy_token_unknown",
    "the ACL token of a proxy was deleted or has expired",
    symptom="the Envoy keeps its last configuration, or has none",
    evidence="the Envoy is not connected to Consul, and Consul has neither its token nor a login of its pod",
    fix="restart the pod so that it logs in again, or give it a new token. Show the pod with: {describe_pod}",
)
def _detect_unknown(evidence: Evidence) -> Problems:
    """Report disconnected Envoys whose token is gone. ``token_lost`` reports the tokens in meshkit's Secrets."""
    unknown = {check.holder for check in evidence.tokens if not check.accessor}
    for proxy, side, hop in components.envoys(evidence):
        if hop in unknown and proxy.connected is False and not side.unknown_tokens:
            text = f"the Consul servers in {side.datacenter} don't have the token of {proxy.id} in pod {proxy.pod}"
            yield Problem(text, side.datacenter, hop, severity="warning" if proxy.configured else None)
