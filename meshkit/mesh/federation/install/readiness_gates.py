"""Make AWS mark a new gateway pod as ready only when the load balancer uses it.

Rolling updates and node drains then wait for the load balancer, also without meshkit. AWS adds such a readiness gate to
the new pods behind its load balancers, if their namespace has a label.
"""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import ForbiddenError
from meshkit.base.kubernetes import MANAGED
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.federation.context import Context

CONTROLLER = "aws-controller"
AUTO_MODE = "aws-auto-mode"
LABELS = {
    CONTROLLER: "elbv2.k8s.aws/pod-readiness-gate-inject",
    AUTO_MODE: "eks.amazonaws.com/pod-readiness-gate-inject",
}
"""The namespace's label for each type of load balancer that has pods as targets."""

WEBHOOKS = Ref("MutatingWebhookConfiguration", "aws-load-balancer-webhook")
POD_WEBHOOK = "mpod.elbv2.k8s.aws"


def find_change(context: Context, datacenter: Datacenter) -> Change | None:
    """Return the change that adds the label, or None.

    Leave the user's own namespace and the user's value of the label as they are.
    """
    kube = context.kube[datacenter.name]
    label = LABELS.get(datacenter.load_balancer)
    namespace = kube.get(Ref("Namespace", datacenter.namespace)) if label else None
    labels = (namespace or {}).get("metadata", {}).get("labels") or {}
    if label in labels or not MANAGED.items() <= labels.items():
        return None
    if datacenter.load_balancer == CONTROLLER and not _is_webhook_optional(kube):
        return None
    return Change("update", f"namespace {datacenter.namespace}", datacenter.name, "readiness gates are not enabled")


def enable(context: Context, datacenter: Datacenter) -> None:
    """Add the label to the namespace if ``find_change`` asks for it."""
    if find_change(context, datacenter):
        labels = {LABELS[datacenter.load_balancer]: "enabled"}
        context.kube[datacenter.name].patch(Ref("Namespace", datacenter.namespace), {"metadata": {"labels": labels}})


def _is_webhook_optional(kube: Kube) -> bool:
    """Return whether Consul's pods can start while the controller is down. Up to 2.11, they can't by default."""
    with suppress(ForbiddenError):
        webhooks = (kube.get(WEBHOOKS) or {}).get("webhooks") or ()
        return any(one["name"] == POD_WEBHOOK and one.get("failurePolicy") == "Ignore" for one in webhooks)
    return False
