"""Detect ACL tokens that lack a right on the path, and intentions that deny the request.

A proxy keeps its configuration for a while after its token has lost a right. So a missing right is an error only if
the proxy shows the effect, and otherwise a warning.

The destination's sidecar applies the intention of its own datacenter. A change must first be replicated there, and
then reach the Envoy. Comparing both datacenters with the Envoy's counters shows how far a change has come.
"""

from __future__ import annotations

from meshkit.base.config.wording import format_names
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.diagnosis.trace.common.consul_catalog import PERMISSIONS, Rule
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.sidecar_evidence import DNS, REPLICATION, Evidence, Need, TokenCheck
from meshkit.mesh.consul.envoy_admin import Proxy

MAX_RIGHTS = 4
OWN_DESCRIPTION = "meshkit: "
"""The start of the descriptions of the tokens that meshkit creates."""

EMPTY_ANSWERS = frozenset({"name_not_found", "name_no_data"})
"""Consul answers like this if the token may not read a service or its nodes."""

TOKENS = Causes[Evidence]("source sidecar")


def is_dns_denied(evidence: Evidence) -> bool:
    """Return whether the DNS token's missing rights explain a failed lookup."""
    lookup = evidence.measurements.get(measurement_keys.DNS)
    is_empty = lookup is not None and lookup.reason in EMPTY_ANSWERS and evidence.source.dns_forwards is not False
    return is_empty and any(check.holder == DNS and check.unmet for check in evidence.tokens)


@TOKENS.add(
    "token_lacks_right",
    "an ACL token lacks a right that the path needs",
    symptom="Consul hides services and nodes without an error, so Envoys have no endpoint and DNS finds no name",
    evidence="Consul denies a right to the token of a sidecar, of a mesh gateway, of DNS or of replication. "
    "This is a warning while the proxy still has its old configuration",
    fix="give the token the missing right in the datacenter that the evidence names, then restart the proxy's pod",
)
def _detect_missing_right(evidence: Evidence) -> Problems:
    proxies: dict[str, tuple[Proxy, Hop]] = {
        hop: (proxy, hop) for proxy, _, hop in sidecar_evidence.list_path_envoys(evidence)
    }
    for check in evidence.tokens:
        if not (check.unmet or check.partly_met):
            continue
        hop: Hop = "lookup"
        if check.holder == DNS:
            if not is_dns_denied(evidence):
                continue
            is_error = evidence.by_name
        elif check.holder == REPLICATION:
            is_error = not evidence.succeeded and any(path_settings.list_differences(evidence))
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
    return format_names(rights, MAX_RIGHTS)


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


@TOKENS.add(
    "proxy_token_unknown",
    "the ACL token of a proxy was deleted or has expired",
    symptom="the Envoy keeps its last configuration, or has none",
    evidence="the Envoy is not connected to Consul, and Consul has neither its token nor a login of its pod",
    fix="restart the pod so that it logs in again, or give it a new token. Show the pod with: {describe_pod}",
)
def _detect_unknown(evidence: Evidence) -> Problems:
    """Report disconnected Envoys whose token is gone. ``token_lost`` reports the tokens in meshkit's Secrets."""
    unknown = {check.holder for check in evidence.tokens if not check.accessor}
    for proxy, side, hop in sidecar_evidence.list_path_envoys(evidence):
        if hop in unknown and proxy.connected is False and not side.unknown_tokens:
            text = f"the Consul servers in {side.datacenter} don't have the token of {proxy.id} in pod {proxy.pod}"
            yield Problem(text, side.datacenter, hop, severity="warning" if proxy.configured else None)


ANY = "*"
DENIED = "the destination's sidecar closes the connection or returns 403, and rbac.denied increases"

INTENTIONS = Causes[Evidence]("destination sidecar")


def _get_rule(evidence: Evidence) -> Rule | None:
    """Return the rule in the destination's datacenter, because the destination's sidecar applies this rule."""
    return evidence.destination.consul.rule if evidence.destination.consul else None


def _get_denying_rule(evidence: Evidence) -> Rule | None:
    """Return the rule if it denies the request, unless the source's datacenter has a rule with another action."""
    rule = _get_rule(evidence)
    other = evidence.source.consul
    if rule is None or rule.action != "deny" or (other and other.rule and other.rule.action != rule.action):
        return None
    return rule


def _get_target(rule: Rule) -> dict[str, str]:
    """Return the placeholder ``destination`` for the fix if requests are redirected to another service."""
    return {"destination": rule.target} if rule.target else {}


def _is_denied(evidence: Evidence) -> bool:
    """Return whether Envoy denied the request, as shown by its response or, without HTTP, by its counters."""
    request = evidence.request
    proxy = evidence.destination.sidecar
    if request is None or request.denied:
        return request is not None
    is_counted = request_progress.has_denied(proxy) and not (proxy and proxy.is_busy("rbac.denied"))
    return request.ended == "closed" and is_counted


@INTENTIONS.add(
    "intention_deny",
    "an intention denies connections from the source to the destination",
    symptom=DENIED,
    evidence="an intention without wildcards denies connections from the source to the destination",
    fix="allow the connection: meshkit allow {source} {destination}",
)
def _detect_exact(evidence: Evidence) -> Problems:
    rule = _get_denying_rule(evidence)
    if rule and rule.exact:
        yield Problem(
            f"an intention denies connections from {rule.source} to {rule.destination}", names=_get_target(rule)
        )


@INTENTIONS.add(
    "intention_deny_wildcard",
    "an intention with a wildcard denies connections from the source to the destination",
    symptom=DENIED,
    evidence="the most specific intention for the source and the destination contains a wildcard and denies "
    "connections",
    fix="add a more specific intention: meshkit allow {source} {destination}",
)
def _detect_wildcard(evidence: Evidence) -> Problems:
    rule = _get_denying_rule(evidence)
    if rule and rule.source and not rule.exact and (rule.source, rule.destination) != (ANY, ANY):
        text = (
            f"an intention denies connections from {rule.source} to {rule.destination}, "
            "and no more specific intention allows the request"
        )
        yield Problem(text, names=_get_target(rule))


@INTENTIONS.add(
    "intention_missing",
    "no intention allows connections from the source to the destination",
    symptom=DENIED,
    evidence="only the default intention or ACL policy applies, which is deny",
    fix="allow the connection: meshkit allow {source} {destination}",
)
def _detect_none(evidence: Evidence) -> Problems:
    rule = _get_denying_rule(evidence)
    if rule and rule.source in ("", ANY) and rule.destination in ("", ANY):
        there = rule.target or evidence.route.destination.service
        redirect = f" (redirected from {evidence.route.destination.service})" if rule.target else ""
        pair = f"{evidence.route.source.service} to {there}{redirect}"
        text = f"no intention allows connections from {pair}, and the default is deny"
        yield Problem(text, names=_get_target(rule))


@INTENTIONS.add(
    "intention_permissions",
    "an intention's HTTP permissions or JWT requirement deny the request",
    symptom="the destination's sidecar returns 403, but other paths or methods may work",
    evidence="the intention has permissions or requires a JWT, and rbac.denied increased during the tagged request",
    fix="compare the request with the intention: {consul} config read -kind service-intentions -name {destination}",
)
def _detect_permissions(evidence: Evidence) -> Problems:
    rule = _get_rule(evidence)
    if rule and rule.action == PERMISSIONS and _is_denied(evidence):
        text = (
            f"the intention from {rule.source} to {rule.destination} allows only some requests, and denied this request"
        )
        yield Problem(text, names={"destination": rule.destination})


@INTENTIONS.add(
    "intention_not_replicated",
    "a changed intention has not reached the other datacenter",
    symptom="requests are still allowed or denied as before the change",
    evidence="the datacenters have different intentions for connections from the source to the destination",
    fix="wait a minute. If the intentions still differ, search the server log for replication errors: "
    "{server_logs} | grep -i replicat",
)
def _detect_not_replicated(evidence: Evidence) -> Problems:
    source = evidence.source
    destination = evidence.destination
    primary, other = (source, destination) if source.primary else (destination, source)
    new = primary.consul.rule if primary.consul else None
    old = other.consul.rule if other.consul else None
    if new and old and new.action != old.action:
        text = f"the intention's action is {new.action} in {primary.datacenter}, but {old.action} in {other.datacenter}"
        yield Problem(text, other.datacenter)


@INTENTIONS.add(
    "intention_not_applied",
    "the destination's Envoy uses outdated intentions",
    symptom="the Envoy denies a request that an intention allows",
    evidence="the intention allows the request, but rbac.denied increased",
    fix="restart the pod if the Envoy is not connected to Consul. Read the Envoy's log with: {pod_logs}",
    severity="suspected",
)
def _detect_not_applied(evidence: Evidence) -> Problems:
    rule = _get_rule(evidence)
    if rule and rule.action == "allow" and _is_denied(evidence):
        yield Problem("an intention allows the request, but the destination's Envoy denies it")
