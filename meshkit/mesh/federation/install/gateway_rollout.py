"""Keep Kubernetes from replacing mesh gateways while Helm changes their Deployment.

A rolling update would delete the old pods too early. So meshkit pauses the Deployment, and ``gateway_replacement``
resumes it. An annotation marks the pause as meshkit's, so that a later run can continue.
"""

from __future__ import annotations

import json
from collections.abc import Callable

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.consul_names import GATEWAY
from meshkit.mesh.federation.context import Context

PAUSED_ANNOTATION = "meshkit.dev/paused-strategy"
"""The annotation of a paused Deployment. It contains the Deployment's own strategy as JSON."""

AT_ONCE = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "100%"}}
"""The strategy that removes the pods with which the old ReplicaSet replaces detached pods, before they start."""


def pause(context: Context, datacenter: Datacenter) -> None:
    """Pause the Deployment, unless it has no ready pod or is already paused."""
    kube = context.kube[datacenter.name]
    found = kube.get(_ref(datacenter))
    if found and found.get("status", {}).get("readyReplicas") and not found["spec"].get("paused"):
        annotations = {PAUSED_ANNOTATION: _get_strategy(found) or json.dumps(found["spec"].get("strategy"))}
        kube.patch(_ref(datacenter), {"metadata": {"annotations": annotations}, "spec": {"paused": True}})


def is_paused(context: Context, datacenter: Datacenter) -> bool:
    """Return whether meshkit has paused the Deployment, and has not completely resumed it."""
    return bool(_get_strategy(context.kube[datacenter.name].get(_ref(datacenter))))


def resume(context: Context, task: str, datacenter: Datacenter, detach_pods: Callable[[], None]) -> None:
    """Resume a Deployment that meshkit has paused. If its pods are outdated, call ``detach_pods`` first."""
    kube = context.kube[datacenter.name]
    ref = _ref(datacenter)
    if not is_paused(context, datacenter):
        return
    found = _wait_for(context, task, datacenter, lambda _: True)
    if found["spec"].get("paused") and not _is_up_to_date(found):
        detach_pods()
        kube.patch(ref, {"spec": {"paused": False, "strategy": AT_ONCE}})
        _wait_for(context, task, datacenter, _is_up_to_date)
    strategy = {"rollingUpdate": None} | (json.loads(_get_strategy(found)) or {})
    annotations = {PAUSED_ANNOTATION: None}
    kube.patch(ref, {"metadata": {"annotations": annotations}, "spec": {"paused": None, "strategy": strategy}})


def _wait_for(context: Context, task: str, datacenter: Datacenter, is_done: Callable[[Manifest], bool]) -> Manifest:
    """Return the Deployment as soon as its status is current and ``is_done`` returns True."""
    found: Manifest = {}

    def pending() -> str:
        nonlocal found
        found = context.kube[datacenter.name].get(_ref(datacenter)) or {}
        is_current = found and found.get("status", {}).get("observedGeneration", 0) >= found["metadata"]["generation"]
        return "" if is_current and is_done(found) else "mesh gateways not updated yet"

    context.wait(task, datacenter.name, pending)
    return found


def _is_up_to_date(deployment: Manifest) -> bool:
    status = deployment["status"]
    return bool(status.get("updatedReplicas", 0) >= status.get("replicas", 0))


def _get_strategy(deployment: Manifest | None) -> str:
    return str(((deployment or {}).get("metadata", {}).get("annotations") or {}).get(PAUSED_ANNOTATION, ""))


def _ref(datacenter: Datacenter) -> Ref:
    return Ref("Deployment", GATEWAY, datacenter.namespace)
