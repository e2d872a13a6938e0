"""Detect requests that intentions deny, and changed intentions that are not applied yet."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.common.catalog import PERMISSIONS
from meshkit.diagnosis.trace.common.consul_values import Rule
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import request_progress
from meshkit.diagnosis.trace.mesh.evidence import Evidence

ANY = "*"
DENIED = "the destination's sidecar closes the connection or returns 403, and rbac.denied increases"

CAUSES = Causes[Evidence]("destination sidecar")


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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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
