"""Detect NetworkPolicies that block the path."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes.endpoints import find_deaf, find_failing
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.path import PolicyCheck
from meshkit.diagnosis.trace.plain.pod.messages import REFUSED
from meshkit.diagnosis.trace.plain.policies import PEERS

EGRESS = Causes[PlainEvidence]("egress policy")
INGRESS = Causes[PlainEvidence]("ingress policy")


def detect_denial(check: PolicyCheck, more: str = "") -> Problem:
    """Return a detection whose fix applies the smallest policy that allows the path."""
    severity: Severity | None = "suspected" if check.is_doubted else None
    if not check.allowing:
        fix = "add a rule with the source's public address as an ipBlock"
        return Problem(check.text + more, fix=fix, severity=severity)
    command = f"{kubectl(check.context, check.allowing['metadata']['namespace'])} apply -f -"
    document = f"<<EOF\n{dump_yaml(check.allowing)}EOF"
    fix = f"allow the connection{_describe_reach(check)}: {command} {document}"
    return Problem(check.text + more, check.context, fix=fix, severity=severity)


def _describe_reach(check: PolicyCheck) -> str:
    """Return which other connections the policy of a fix allows."""
    for direction, key in PEERS.items():
        if any(key not in rule for rule in check.allowing["spec"].get(direction, ())):
            return f" with a rule that admits all {'sources' if key == 'from' else 'destinations'} on this port"
    return ", and so all clients that share these nodes' addresses" if check.is_translated else ""


def _explains(e: PlainEvidence, check: PolicyCheck) -> bool:
    """Return whether the requests fail as the policies predict. Not all network plugins enforce policies."""
    if not check.denied or not e.may_not_connect:
        return False
    if e.failure and e.failure.error == REFUSED and find_deaf(e):
        return False
    if check.is_doubted and (not e.failure or e.failure.error == REFUSED):
        return False
    if check.verdict == "denied" or (check.is_doubted and not e.reaches_destination):
        return not e.reaches_destination
    if not e.reaches_destination:
        return e.arrives and check is e.leg.ingress
    return check.denied in ({each.address for each in find_failing(e)}, {each.address for each in e.failures})


@EGRESS.add(
    "egress_policy_denies",
    "no egress rule of the source pod's NetworkPolicies allows the connection",
    symptom="connections time out",
    evidence="a policy selects the source pod, and no rule has the destination and its port",
    fix="allow the connection with the NetworkPolicy that the trace prints",
)
def _detect_egress_policy_denies(e: PlainEvidence) -> Problems:
    if _explains(e, e.leg.egress):
        yield replace(detect_denial(e.leg.egress), hop=None if e.leg is e.first else "load balancer")


@INGRESS.add(
    "ingress_policy_source_translated",
    "an ipBlock allows the source pod's address, but the destination sees a node's address",
    symptom="connections from another cluster time out, although a rule seems to allow them",
    evidence="the policies allow the pod's address, and deny the addresses that it has after translation",
    fix="allow the nodes' addresses with the NetworkPolicy that the trace prints",
)
def _detect_ingress_policy_source_translated(e: PlainEvidence) -> Problems:
    if e.leg.ingress.allows_pod_address and _explains(e, e.leg.ingress):
        yield detect_denial(e.leg.ingress, f"; a rule allows {e.pod['status']['podIP']}, which nodes translate")


@INGRESS.add(
    "ingress_policy_denies",
    "no ingress rule of the destination pod's NetworkPolicies allows the connection",
    symptom="connections time out",
    evidence="a policy selects the destination pod, and no rule has the source and the pod's port",
    fix="allow the connection with the NetworkPolicy that the trace prints",
)
def _detect_ingress_policy_denies(e: PlainEvidence) -> Problems:
    if not e.leg.ingress.allows_pod_address and _explains(e, e.leg.ingress):
        yield detect_denial(e.leg.ingress)


@INGRESS.add(
    "policy_not_enforced",
    "the connection works, although NetworkPolicies don't allow it",
    symptom="none, until the cluster enforces its policies",
    evidence="all requests succeed, and no rule allows them",
    fix="turn on the enforcement of NetworkPolicies in the cluster's network plugin",
    severity="note",
)
def _detect_policy_not_enforced(e: PlainEvidence) -> Problems:
    if e.works and not e.failures and not e.has_proxy and not e.is_remote:
        yield from (Problem(check.text) for check in (e.leg.egress, e.leg.ingress) if check.verdict == "denied")
