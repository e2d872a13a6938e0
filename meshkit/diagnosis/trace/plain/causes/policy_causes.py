"""Detect NetworkPolicies that block the path, and name the AuthorizationPolicy that denies a request.

Not all network plugins enforce NetworkPolicies, so a denial is a cause only if the requests fail as it predicts.
A mesh's proxy reports its denial itself, and its policies only show which rule applies. Both kinds of fixes allow as
little as possible.
"""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.kubernetes import Manifest, get_name, get_value, kubectl
from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_deaf, find_failing
from meshkit.diagnosis.trace.plain.network_policies import PEERS
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import PolicyCheck
from meshkit.diagnosis.trace.plain.pod.trace_messages import REFUSED
from meshkit.diagnosis.trace.plain.service_meshes import Authorization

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


KIND = "authorizationpolicy.security.istio.io"


def explain_mesh_denial(e: PlainEvidence) -> Problem:
    """Return the detection of a request that a mesh's proxy denied."""
    found = e.authorization
    if not found or not e.backend or not found.policies:
        return Problem(e.describe_failures())
    text, fix = _explain_authorization(found, e.backend.context)
    return Problem(f"{e.describe_failures()}; {text}", fix=fix)


def _explain_authorization(found: Authorization, context: str) -> tuple[str, str]:
    for policy in found.select("DENY"):
        if True in (matches := found.match_rules(policy)):
            number = matches.index(True) + 1
            return f"rule {number} of {_name(policy)} denies the request", f"narrow that rule: {_edit(context, policy)}"
    if (allowing := found.select("ALLOW")) and found.match("ALLOW") is False:
        return f"no rule of {' or '.join(map(_name, allowing[:3]))} allows the request", _advise(found, context)
    for policy in found.select("CUSTOM"):
        if True in found.match_rules(policy):
            provider = get_value(policy, "spec.provider.name")
            return (
                f"{_name(policy)} leaves the decision to {provider}",
                f"send credentials for {provider} with --header",
            )
    undecided = [*found.select("DENY"), *([] if found.match("ALLOW") else allowing)]
    for policy in undecided:
        if None in found.match_rules(policy):
            text = f"{_name(policy)} has conditions that meshkit can't evaluate, such as a JWT's claims or headers"
            return text, f"send what the policy asks for with --header, or change it: {_edit(context, policy)}"
    return "the AuthorizationPolicies of the destination's pod allow the request", ""


def _advise(found: Authorization, context: str) -> str:
    """Return the fix for a request that no rule allows."""
    if found.assume("requestPrincipals").match("ALLOW") is not False:
        return "send the JWT that a rule requires with --header"
    if found.assume("paths").match("ALLOW") is not False:
        return "trace the URL path that the application uses with --path, because a rule may allow other paths"
    principal = found.attributes.get("principals")
    if principal == "" and found.assume("principals", "namespaces").match("ALLOW") is not False:
        return "add Istio's proxy to the source's pod, because the rules need its identity"
    policy = found.select("ALLOW")[0]
    if not principal or not get_value(policy, "spec.selector"):  # a new rule would also open other pods
        return f"add an AuthorizationPolicy that selects the destination and allows {principal or 'the source'}"
    if found.assume("paths", "methods").match("ALLOW") is not False:
        return f"allow the trace's method {found.attributes['methods']}, which the application may not need"
    rule = {"from": [{"source": {"principals": [principal]}}]}
    rule["to"] = [{"operation": {"ports": [found.attributes["ports"]]}}]
    operation: Manifest = {"op": "add", "path": "/spec/rules", "value": [rule]}
    if get_value(policy, "spec.rules"):
        operation = {"op": "add", "path": "/spec/rules/-", "value": rule}
    return f"allow the source's service account: {repairs.create_patch(context, KIND, policy, [operation])}"


def _name(policy: Manifest) -> str:
    return f"AuthorizationPolicy {policy['metadata']['namespace']}/{get_name(policy)}"


def _edit(context: str, policy: Manifest) -> str:
    return repairs.create_command(context, "edit", KIND, policy)
