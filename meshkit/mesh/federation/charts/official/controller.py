"""Check whether the official chart's controller can process custom resources, and explain its errors.

The API server rejects Consul's resources until the CRDs are established, the injector is available, and another pod has
set the CA of its webhooks.
"""

from __future__ import annotations

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_condition, has_condition, kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul.consul_names import INJECTOR, INJECTOR_PORT, INJECTOR_SELECTOR
from meshkit.mesh.federation.charts.official import resources

PERMANENT_REASONS = frozenset({"ExternallyManagedConfigError", "MigrationFailedError"})
"""Reasons of the condition Synced that last until a user changes something. Other reasons may be temporary."""

_WEBHOOK_FAILED = "failed calling webhook"
_DUPLICATE = (
    "an existing ServiceIntentions resource has",
    "proxydefaults resource already defined",
    "resources must have unique names across namespaces",
)


def get_missing_part(kube: Kube, namespace: str) -> str:
    """Return what is missing before custom resources can be written, or an empty string."""
    for name in (resources.PROXY_DEFAULTS_CRD, resources.INTENTIONS_CRD):
        if not has_condition(kube.get(Ref("CustomResourceDefinition", name)) or {}, "Established"):
            return f"CRD {name} not established yet"
    if not is_available(kube, namespace):
        return "Consul's injector not available yet"
    if not _has_ca(kube.get(Ref("MutatingWebhookConfiguration", INJECTOR))):
        return "Consul's webhooks have no CA yet"
    return ""


def is_available(kube: Kube, namespace: str) -> bool:
    """Return whether the injector, which contains the controller, is available."""
    found = kube.get(Ref("Deployment", INJECTOR, namespace))
    return bool(found and found.get("status", {}).get("availableReplicas"))


def is_duplicate_error(error: MeshkitError) -> bool:
    """Return whether a resource was rejected because another resource for the same config entry exists."""
    return any(words in error.message for words in _DUPLICATE)


def is_webhook_error(error: MeshkitError) -> bool:
    """Return whether a resource was rejected because its webhook did not respond."""
    return _WEBHOOK_FAILED in error.message


def convert_error(error: MeshkitError, primary: Datacenter) -> MeshkitError:
    """Return an error with a hint for a resource that the API server rejected."""
    if is_webhook_error(error):
        command = f"{kubectl(primary.context, primary.namespace)} get pods -l {INJECTOR_SELECTOR}"
        return MeshkitError(
            "the webhook of Consul's injector does not respond",
            hint=f"check that firewalls let the API server reach pods on TCP {INJECTOR_PORT}, and that the injector is "
            f"running: {command}",
            detail=error.message,
            scope=primary.name,
        )
    if "could not find the requested resource" in error.message:
        return MeshkitError(
            "the cluster has no Consul CRDs",
            hint="create the CRDs again: meshkit federate",
            detail=error.message,
            scope=primary.name,
        )
    return error


def get_hint(resource: Manifest, primary: Datacenter) -> str:
    """Return a hint for a resource whose condition Synced is not True."""
    condition = get_condition(resource, "Synced")
    meta = resource["metadata"]
    what = f"{resource['kind'].lower()} {meta['name']}"
    reason = condition.get("reason") or ""
    message = condition.get("message") or ""
    if reason == "ExternallyManagedConfigError":
        if "datacenter" in message:
            return "delete the resource in the datacenter that the message names, because only one datacenter needs it"
        return f"delete either the config entry that was written through Consul's API, or the {what}"
    if reason == "MigrationFailedError":
        return f"change the {what} to match Consul's config entry, or remove its annotation {resources.MIGRATE}"
    if reason == "ConsulAgentError":
        return f"check that Consul is healthy in {primary.name}: meshkit check"
    command = f"{kubectl(primary.context, primary.namespace)} logs -l {INJECTOR_SELECTOR} --tail 50"
    return f"look for the cause in the injector's log: {command}"


def _has_ca(webhooks: Manifest | None) -> bool:
    hooks = (webhooks or {}).get("webhooks") or ()
    return bool(hooks) and all(hook.get("clientConfig", {}).get("caBundle") for hook in hooks)
