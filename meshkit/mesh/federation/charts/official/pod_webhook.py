"""Limit the official chart's pod webhook to pods that ask for a sidecar.

The chart sends nearly all new pods to its injector, and the API server refuses them while the injector is down. With
``matchConditions``, other pods don't depend on the injector. The chart has no value for this field, but it writes
``connectInject.failurePolicy`` into the webhook without quotes. So meshkit appends the field to that value. Unlike a
post-renderer or a later patch, this works from the first moment with Helm 3 and 4, Argo CD, Flux and Terraform.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.mesh.consul.consul_names import INJECTOR

# The kind of the object INJECTOR, and the name of its webhook for pods.
KIND = "MutatingWebhookConfiguration"
NAME = f"{INJECTOR}.consul.hashicorp.com"

ANNOTATION = "consul.hashicorp.com/connect-inject"

# The texts that Go's strconv.ParseBool accepts. The injector refuses pods with other values of the annotation.
TRUE = ("1", "t", "T", "true", "TRUE", "True")
FALSE = ("0", "f", "F", "false", "FALSE", "False")

MINIMUM_VERSION = (1, 28)
"""The first Kubernetes version that evaluates ``matchConditions`` by default. Older versions drop the field."""

USER_LIMITS = ("namespaceSelector", "failurePolicy")
"""Values below ``connectInject`` with which users decide themselves which pods depend on the injector."""


def create_conditions(injector: Mapping[str, Any]) -> list[dict[str, str]]:
    """Return the ``matchConditions`` for the Helm values below ``connectInject``."""
    is_annotated = f"has(object.metadata.annotations) && '{ANNOTATION}' in object.metadata.annotations"
    is_declined = f"object.metadata.annotations['{ANNOTATION}'] in {list(FALSE)}"
    if str(injector.get("default")) not in TRUE:
        return [{"name": "asks-for-sidecar", "expression": f"{is_annotated} && !({is_declined})"}]
    # Each pod asks for a sidecar, unless it declines or the injector skips its namespace.
    expressions = {"asks-for-sidecar": f"!({is_annotated} && {is_declined})"}
    denied = ["kube-public", "kube-system", *_get_names(injector.get("k8sDenyNamespaces"))]
    expressions["namespace-not-denied"] = f"!(request.namespace in {json.dumps(denied)})"
    allowed = _get_names(injector.get("k8sAllowNamespaces", ["*"]))
    if "*" not in allowed:
        expressions["namespace-allowed"] = f"request.namespace in {json.dumps(allowed)}"
    return [{"name": name, "expression": expression} for name, expression in expressions.items()]


def create_failure_policy(injector: Mapping[str, Any]) -> str:
    """Return the Helm value ``connectInject.failurePolicy``: the user's policy or Fail, and the conditions."""
    policy = str(injector.get("failurePolicy") or "Fail").partition("\n")[0]  # an adopted release can have conditions
    return f"{policy}\n  matchConditions: {json.dumps(create_conditions(injector))}"


def find_webhook(manifests: Iterable[Mapping[str, Any]]) -> dict[str, Any] | None:
    """Return the webhook for pods from a chart's objects, or None."""
    webhooks = (one for manifest in manifests if manifest.get("kind") == KIND for one in manifest.get("webhooks") or ())
    return next((webhook for webhook in webhooks if webhook["name"] == NAME), None)


def _get_names(value: Any) -> list[str]:
    return [str(name) for name in value] if isinstance(value, list) else []


def check_chart(rendered: Sequence[Manifest]) -> None:
    """Raise MeshkitError if a chart ignores meshkit's conditions, as a changed copy of the official chart can."""
    webhook = find_webhook(rendered)
    if webhook and not webhook.get("matchConditions"):
        raise MeshkitError(
            "the chart's webhook would block all new pods while Consul's injector is down",
            hint="use a chart whose webhook for pods contains this line, as HashiCorp's does: "
            "failurePolicy: {{ .Values.connectInject.failurePolicy }}",
        )
