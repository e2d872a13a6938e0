"""Explain why the API server refused the capture container: a missing permission, or an admission policy."""

from __future__ import annotations

import re
import shlex

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.federation import Datacenter

ON_NODE = "capture on the node with tcpdump and open the file with --read"
EXEMPT = f"{ON_NODE}, or ask an administrator to allow root and NET_RAW in namespace {{namespace}}"

# The API server writes the texts about webhooks and policies, whichever HTTP status they choose. See
# webhook/errors/statuserror.go and policy/validating/dispatcher.go in k8s.io/apiserver/pkg/admission/plugin.
POLICIES = (
    (
        "violates PodSecurity",
        "Pod Security",
        (
            f"{ON_NODE}, or allow NET_RAW: {{kubectl_all}} label --overwrite namespace {{namespace}} "
            "pod-security.kubernetes.io/enforce=privileged"
        ),
    ),
    ("unable to validate against any security context constraint", "OpenShift", EXEMPT),
    (
        r"\[denied by autogke-",  # Google manages these constraints, and users can't log in to the nodes
        "GKE Autopilot",
        "capture at the other datacenter's gateway, or test the path with meshkit trace",
    ),
    (
        r"ValidatingAdmissionPolicy '([-.\w]+)'.* denied request",
        "ValidatingAdmissionPolicy {name}",
        f"{EXEMPT}. Show the policy with: {{kubectl_all}} get validatingadmissionpolicy {{name}} -o yaml",
    ),
    (
        r'admission webhook "[^"]*\.gatekeeper\.sh" denied',
        "Gatekeeper",
        f"{EXEMPT}. List the constraints with: {{kubectl_all}} get constraints",
    ),
    (
        r'admission webhook "[^"]*\.kyverno\.svc[^"]*" denied',
        "Kyverno",
        f"{EXEMPT}, for example with a PolicyException",
    ),
    (r'admission webhook "([^"]+)" denied', "admission webhook {name}", EXEMPT),
)
"""A pattern in the API server's message, the policy's name and a hint. ``{name}`` is the pattern's group."""


def raise_if_refused(error: MeshkitError, datacenter: Datacenter) -> None:
    """Raise ForbiddenError with the policy or the missing permission if ``error`` reports one."""
    for pattern, policy, hint in POLICIES:
        if found := re.search(pattern, error.text):
            name = "".join(found.groups())
            namespace = datacenter.namespace
            raise ForbiddenError(
                f"{policy.format(name=name)} forbids packet captures in namespace {namespace}",
                hint=hint.format(name=shlex.quote(name), namespace=namespace, kubectl_all=kubectl(datacenter.context)),
                detail=error.text,
                scope=datacenter.name,
            ) from error
    if isinstance(error, ForbiddenError) and "pods/ephemeralcontainers" in error.text:
        rights = "patch pods/ephemeralcontainers, get and create pods/exec, and get and list pods"
        hint = f"ask an administrator to let you {rights}"
        raise ForbiddenError(error.text, hint=hint, scope=error.scope) from error
