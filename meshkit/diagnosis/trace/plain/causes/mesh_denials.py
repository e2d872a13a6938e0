"""Name the AuthorizationPolicy that denies a request, and the change that allows the request."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.model.problems import Problem
from meshkit.diagnosis.trace.plain.authorization import Authorization
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence

KIND = "authorizationpolicy.security.istio.io"


def explain_denial(e: PlainEvidence) -> Problem:
    """Return the detection of a request that a mesh's proxy denied."""
    found = e.authorization
    if not found or not e.backend or not found.policies:
        return Problem(e.describe_failures())
    text, fix = _explain(found, e.backend.context)
    return Problem(f"{e.describe_failures()}; {text}", fix=fix)


def _explain(found: Authorization, context: str) -> tuple[str, str]:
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
