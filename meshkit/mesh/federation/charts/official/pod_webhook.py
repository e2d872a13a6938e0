"""Limit the official chart's pod webhook to pods that ask for a sidecar.

The chart sends nearly all new pods to its injector, and the API server refuses them while the injector is down. With
``matchConditions``, other pods don't depend on the injector. The chart has no value for this field, but it writes
``connectInject.failurePolicy`` into the webhook without quotes. So meshkit appends the field to that value. Unlike a
post-renderer or a later patch, this works from the first moment with Helm 3 and 4, Argo CD, Flux and Terraform.

``act`` patches a webhook that was installed without the conditions. Preflight checks that the chart and the cluster
support them.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from meshkit.base import denials, kubernetes
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.consul.consul_names import INJECTOR, WEBHOOK_KINDS
from meshkit.mesh.federation import markers, mesh_components
from meshkit.mesh.federation.charts.official.application_pods import ANNOTATION, FALSE, TRUE
from meshkit.mesh.federation.context import Context

# The kind of the object INJECTOR, and the name of its webhook for pods.
KIND = "MutatingWebhookConfiguration"
NAME = f"{INJECTOR}.consul.hashicorp.com"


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


def _find_webhook(manifests: Iterable[Mapping[str, Any]]) -> dict[str, Any] | None:
    """Return the webhook for pods from a chart's objects, or None."""
    webhooks = (one for manifest in manifests if manifest.get("kind") == KIND for one in manifest.get("webhooks") or ())
    return next((webhook for webhook in webhooks if webhook["name"] == NAME), None)


def _get_names(value: Any) -> list[str]:
    return [str(name) for name in value] if isinstance(value, list) else []


def check_chart(rendered: Sequence[Manifest]) -> None:
    """Raise MeshkitError if a chart ignores meshkit's conditions, as a changed copy of the official chart can."""
    webhook = _find_webhook(rendered)
    if webhook and not webhook.get("matchConditions"):
        raise MeshkitError(
            "the chart's webhook would block all new pods while Consul's injector is down",
            hint="use a chart whose webhook for pods contains this line, as HashiCorp's does: "
            "failurePolicy: {{ .Values.connectInject.failurePolicy }}",
        )


WEBHOOKS = Ref(KIND, INJECTOR)


def plan(context: Context) -> tuple[Change, ...]:
    """Return a change for each cluster in which all pods depend on the injector."""
    datacenters = context.federation.datacenters
    found, _ = call_all({dc.name: partial(_find_unlimited, context, dc) for dc in datacenters})
    why = "pods without a sidecar can't be created while the injector is down"
    return tuple(Change("update", f"webhook {INJECTOR}", name, why) for name, webhooks in found.items() if webhooks)


def act(context: Context) -> None:
    """Add the conditions to the webhooks."""
    names = {change.datacenter for change in plan(context)}
    context.each(partial(_add_conditions, context), [dc for dc in context.federation.datacenters if dc.name in names])


def check_versions(context: Context, versions: Mapping[str, str]) -> Iterator[MeshkitError]:
    """Yield an error for each new cluster whose Kubernetes version ignores the conditions. Warn about existing ones.

    Accept a cluster in which the user has limited the webhook.
    """
    for dc in context.federation.datacenters:
        own_limit = any(kubernetes.get_value(dc.values, f"connectInject.{key}") for key in USER_LIMITS)
        if own_limit or _has_conditions(versions.get(dc.name, "")):
            continue
        text = f"with Kubernetes {versions[dc.name]}, the cluster can't create any pod while Consul's injector is down"
        fix = (
            "upgrade the cluster to Kubernetes 1.28 or later, or name the namespaces with sidecars in mesh.yaml: "
            f"datacenters.{dc.name}.values.connectInject.namespaceSelector"
        )
        if mesh_components.has_object(context, dc, "Deployment", INJECTOR):
            context.observe(Note(f"{text}. To prevent that, {fix}", dc.name))
        else:
            yield MeshkitError(text, hint=f"{fix}. Or use the chart without an injector: --chart light", scope=dc.name)


def require_admission(kube: Kube, datacenter: Datacenter, rendered: Sequence[Manifest]) -> None:
    """Raise MeshkitError if the cluster refuses a new webhook of the chart, as AKS Automatic does before 1.36."""
    for manifest in rendered:
        if manifest["kind"] in WEBHOOK_KINDS and (refusal := _find_refusal(kube, manifest)):
            fix = "ask a cluster administrator for this permission" if denials.is_denial(refusal) else "allow webhooks"
            raise MeshkitError(
                f"the cluster refuses the official chart's {manifest['kind']} {manifest['metadata']['name']}",
                hint=f"{fix}, or create the federation with the light chart, which has no webhooks and injects no "
                "sidecars. To do so, set 'chart: light' in mesh.yaml, or use: --chart light",
                detail=refusal,
                scope=datacenter.name,
            )


def _find_refusal(kube: Kube, manifest: Manifest) -> str:
    """Return why the cluster forbids creating a missing webhook configuration, or an empty string."""
    # The chart names a namespace, although these kinds have none.
    metadata = {key: value for key, value in manifest["metadata"].items() if key != "namespace"}
    metadata["labels"] = {**(metadata.get("labels") or {}), "app.kubernetes.io/managed-by": "Helm"}
    try:
        if kube.get(Ref(manifest["kind"], metadata["name"])) is None:
            kube.validate(manifest | {"metadata": metadata})
    except ForbiddenError as error:
        return error.text
    return ""


def _has_conditions(version: str) -> bool:
    """Return whether a Kubernetes version evaluates ``matchConditions``. Assume that an unknown version does."""
    return (parse_version(version) or MINIMUM_VERSION) >= MINIMUM_VERSION


def _find_unlimited(context: Context, dc: Datacenter) -> Manifest | None:
    """Return the webhook configuration if it belongs to this datacenter, and needs and supports conditions."""
    kube = context.kube[dc.name]
    identity = context.state.identity()
    found = kube.get(WEBHOOKS) if identity else None
    webhook = _find_webhook([found] if found else [])
    if identity is None or webhook is None or webhook.get("matchConditions"):
        return None
    marker = markers.read_marker(kube, dc.namespace)
    is_ours = marker and marker.federation_id == identity.id
    is_ours = is_ours and kubernetes.get_value(webhook, "clientConfig.service.namespace") == dc.namespace
    return found if is_ours and _has_conditions(kube.version()) else None


def _add_conditions(context: Context, dc: Datacenter) -> None:
    found = _find_unlimited(context, dc)
    if found is None:
        return
    injector = dc.values.get("connectInject")
    conditions = {"matchConditions": create_conditions(injector if isinstance(injector, Mapping) else {})}
    webhooks = [one | conditions if one["name"] == NAME else one for one in found["webhooks"]]
    metadata = {"resourceVersion": found["metadata"]["resourceVersion"]}  # the chart's pods renew caBundle
    context.kube[dc.name].patch(WEBHOOKS, {"metadata": metadata, "webhooks": webhooks})
