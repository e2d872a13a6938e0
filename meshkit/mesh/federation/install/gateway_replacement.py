"""Replace the pods of a mesh gateway without failed requests.

A rolling update fails requests. A load balancer can use a new pod minutes after it is ready. The official chart's
gateways exit as soon as their pod is deleted, and sidecars use all gateways in Consul's catalog, even unhealthy ones
(``OverrideHealth`` in agent/xds/endpoints.go). So for each old pod:

1. It leaves its ReplicaSet, which starts a new pod. It stays in its Services.
2. If the new pod needs a catalog entry to start, it gets one with the old pod's address until it is ready.
3. As soon as the load balancer uses the new pod, the old pod leaves its Services and the catalog.
4. It is deleted when it gets no more connections.

While Helm changes the Deployment, meshkit pauses it, so that Kubernetes doesn't start its own update. An annotation
marks the pause as meshkit's, so that a later run can continue.
"""

from __future__ import annotations

import json
from collections.abc import Callable

from meshkit.base.kubernetes import get_name, is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest, Permission, Ref
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SELECTOR
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install.gateway_handover import Handover
from meshkit.mesh.federation.mesh_components import DRAINING_LABEL, GATEWAYS, list_new_gateways, list_pods, set_label

REPLACED_ANNOTATION = "meshkit.dev/replaced-for"

PAUSED_ANNOTATION = "meshkit.dev/paused-strategy"
"""The annotation of a paused Deployment. It contains the Deployment's own strategy as JSON."""

AT_ONCE = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "100%"}}
"""The strategy that removes the pods with which the old ReplicaSet replaces detached pods, before they start."""


def can_replace(context: Context, datacenter: Datacenter) -> bool:
    """Return whether the credentials may change and delete pods, which preflight doesn't require."""
    kube = context.kube[datacenter.name]
    return all(kube.can(Permission(verb, "pods", "", datacenter.namespace)) for verb in ("patch", "delete"))


def replace_pods(context: Context, task: str, datacenter: Datacenter, reason: str) -> None:
    """Replace the pods one by one, unless an earlier run has replaced them for the same reason."""
    kube = context.kube[datacenter.name]
    ref = GATEWAYS.get_ref(datacenter)
    finish_interrupted(context, task, datacenter)
    deployment = kube.get(ref)
    if deployment is None or (deployment["metadata"].get("annotations") or {}).get(REPLACED_ANNOTATION) == reason:
        return
    for pod in list_pods(context, datacenter, GATEWAY_SELECTOR):
        _detach(context, datacenter, pod)
        _drain(context, task, datacenter, pod)
    get_chart(context.federation).gateways.registration.delete_unused_tokens(context, datacenter)
    kube.patch(ref, {"metadata": {"annotations": {REPLACED_ANNOTATION: reason}}})


def is_interrupted(context: Context, datacenter: Datacenter) -> bool:
    """Return whether a replacement is unfinished."""
    if _is_paused(context, datacenter) or list_pods(context, datacenter, DRAINING_LABEL):
        return True
    return bool(get_chart(context.federation).gateways.registration.list_abandoned(context, datacenter))


def finish_interrupted(context: Context, task: str, datacenter: Datacenter) -> None:
    """Finish a replacement that ``pause_rollout`` has delayed, or that an interrupted run has begun."""
    if not is_interrupted(context, datacenter):
        return
    kube = context.kube[datacenter.name]
    _resume_rollout(context, task, datacenter)
    for pod in list_pods(context, datacenter, DRAINING_LABEL):
        if pod["status"].get("phase") in ("Succeeded", "Failed"):
            kube.delete(Ref("Pod", get_name(pod), datacenter.namespace))
        else:
            _drain(context, task, datacenter, pod)
    registration = get_chart(context.federation).gateways.registration
    for pod in registration.list_abandoned(context, datacenter):
        # The old pod is gone, so the chart deletes this pod's entry and token. A handover wouldn't restore them.
        kube.delete(Ref("Pod", get_name(pod), datacenter.namespace))
    registration.delete_unused_tokens(context, datacenter)


def _detach(context: Context, datacenter: Datacenter, pod: Manifest) -> None:
    """Remove a pod from its ReplicaSet. With an owner, Kubernetes still deletes the pod if the chart is uninstalled."""
    kube = context.kube[datacenter.name]
    if deployment := kube.get(GATEWAYS.get_ref(datacenter)):
        owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": GATEWAY, "uid": deployment["metadata"]["uid"]}
        detached = {"labels": {"pod-template-hash": None, DRAINING_LABEL: "true"}, "ownerReferences": [owner]}
        kube.patch(Ref("Pod", get_name(pod), datacenter.namespace), {"metadata": detached})


def _drain(context: Context, task: str, datacenter: Datacenter, old: Manifest) -> None:
    """Delete a detached pod after its replacement has taken over all new connections."""
    name = old["metadata"]["name"]
    handover = Handover(context, task, datacenter, old=name)
    needed = _count_needed(context, datacenter, name)
    registration = get_chart(context.federation).gateways.registration

    def list_ready() -> list[str]:
        return [get_name(pod) for pod in list_new_gateways(context, datacenter) if is_ready(pod)]

    watched = {datacenter.name: GATEWAY_SELECTOR}
    context.wait(task, datacenter.name, lambda: _start_new_pods(context, datacenter, old, needed), pods=watched)
    registration.hand_over(context, datacenter)
    handover.wait_for_arrival(list_ready, needed)
    set_label(context, old, datacenter, "component", None)
    registration.deregister(context, task, datacenter, old)
    handover.wait_for_departure()
    context.kube[datacenter.name].delete(Ref("Pod", name, datacenter.namespace))


def _count_needed(context: Context, datacenter: Datacenter, old: str) -> int:
    """Return how many of the Deployment's pods must work before an old pod ends. Other old pods still stand in."""
    deployment = GATEWAYS.read(context, datacenter)
    replicas = int(deployment["spec"]["replicas"]) if deployment else 0
    detached = list_pods(context, datacenter, f"{GATEWAY_SELECTOR},{DRAINING_LABEL}")
    standing_in = sum(is_ready(pod) for pod in detached if get_name(pod) != old)
    return max(replicas - standing_in, 1) if replicas else 0


def _start_new_pods(context: Context, datacenter: Datacenter, old: Manifest, needed: int) -> str:
    """Help the new pods to start. Return what is missing, or an empty string.

    Don't wait for further pods without a node, because they may need the old pod's place.
    """
    pods = list_new_gateways(context, datacenter)
    starting = [pod for pod in pods if not is_ready(pod)]
    get_chart(context.federation).gateways.registration.register_starting(context, datacenter, starting, old)
    is_complete = len(pods) - len(starting) >= needed and not any(pod["spec"].get("nodeName") for pod in starting)
    return "" if is_complete else "new mesh gateway not ready yet"


def pause_rollout(context: Context, datacenter: Datacenter) -> None:
    """Pause the Deployment, unless it has no ready pod or is already paused."""
    kube = context.kube[datacenter.name]
    found = kube.get(GATEWAYS.get_ref(datacenter))
    if found and found.get("status", {}).get("readyReplicas") and not found["spec"].get("paused"):
        annotations = {PAUSED_ANNOTATION: _get_strategy(found) or json.dumps(found["spec"].get("strategy"))}
        kube.patch(GATEWAYS.get_ref(datacenter), {"metadata": {"annotations": annotations}, "spec": {"paused": True}})


def _is_paused(context: Context, datacenter: Datacenter) -> bool:
    """Return whether meshkit has paused the Deployment, and has not completely resumed it."""
    return bool(_get_strategy(GATEWAYS.read(context, datacenter)))


def _resume_rollout(context: Context, task: str, datacenter: Datacenter) -> None:
    """Resume a Deployment that meshkit has paused. First detach the ready pods if they are outdated."""
    kube = context.kube[datacenter.name]
    ref = GATEWAYS.get_ref(datacenter)
    if not _is_paused(context, datacenter):
        return
    found = _wait_for(context, task, datacenter, lambda _: True)
    if found["spec"].get("paused") and not _is_up_to_date(found):
        get_chart(context.federation).gateways.registration.wait_for_sidecars(context, task, datacenter)
        for pod in filter(is_ready, list_new_gateways(context, datacenter)):
            _detach(context, datacenter, pod)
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
        found = GATEWAYS.read(context, datacenter) or {}
        is_current = found and found.get("status", {}).get("observedGeneration", 0) >= found["metadata"]["generation"]
        return "" if is_current and is_done(found) else "mesh gateways not updated yet"

    context.wait(task, datacenter.name, pending)
    return found


def _is_up_to_date(deployment: Manifest) -> bool:
    status = deployment["status"]
    return bool(status.get("updatedReplicas", 0) >= status.get("replicas", 0))


def _get_strategy(deployment: Manifest | None) -> str:
    return str(((deployment or {}).get("metadata", {}).get("annotations") or {}).get(PAUSED_ANNOTATION, ""))
