"""List and label the pods of a mesh gateway during their replacement."""

from __future__ import annotations

from contextlib import suppress

from meshkit.base.errors import NotFoundError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation.context import Context

DRAINING_LABEL = "meshkit.dev/draining"


def list_pods(context: Context, datacenter: Datacenter, selector: str) -> list[Manifest]:
    """Return the pods in a datacenter's namespace that are not being deleted."""
    found = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=selector)
    return [pod for pod in found if not pod["metadata"].get("deletionTimestamp")]


def list_new_pods(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the gateways that belong to a ReplicaSet."""
    found = list_pods(context, datacenter, GATEWAY_SELECTOR)
    return [pod for pod in found if DRAINING_LABEL not in pod["metadata"]["labels"]]


def set_label(context: Context, pod: Manifest, datacenter: Datacenter, key: str, value: str | None) -> None:
    """Set a pod's label, or remove it if ``value`` is None."""
    if pod["metadata"]["labels"].get(key) != value:
        ref = Ref("Pod", pod["metadata"]["name"], datacenter.namespace)
        with suppress(NotFoundError):  # a node drain can delete the pod at any time
            context.kube[datacenter.name].patch(ref, {"metadata": {"labels": {key: value}}})
