"""Wait for the workloads of a datacenter."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from meshkit.backends.base.kube import Ref
from meshkit.consul import names
from meshkit.errors import ConflictError
from meshkit.federation import node_loss
from meshkit.federation.context import Context
from meshkit.federation.install import gateway_replacement
from meshkit.fleet import pods
from meshkit.model.changes import Change
from meshkit.model.federation import Datacenter
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_SELECTOR

RESTART_ANNOTATION = "meshkit.dev/restarted-for"


@dataclass(frozen=True)
class Workload:
    """A StatefulSet or Deployment. ``title`` is its name in messages, ``selector`` selects its pods.

    ``optional`` is a container that need not be ready.
    """

    kind: str
    name: str
    title: str
    selector: str
    optional: str = ""


SERVERS = Workload("StatefulSet", names.SERVERS, "server", names.SERVER_SELECTOR)
GATEWAYS = Workload("Deployment", names.GATEWAY, "mesh gateway", names.GATEWAY_SELECTOR)
INJECTOR = Workload("Deployment", names.INJECTOR, "injector", names.INJECTOR_SELECTOR)
PROBES = Workload("Deployment", names.PROBE, "mesh probe", PROBE_SELECTOR, AGENT_CONTAINER)


def get_workloads(context: Context) -> tuple[Workload, ...]:
    """Return the workloads of a datacenter in the order in which they become ready."""
    return (SERVERS, INJECTOR, GATEWAYS, PROBES) if context.federation.official else (SERVERS, GATEWAYS, PROBES)


def find_unready(context: Context, datacenter: Datacenter, *workloads: Workload) -> tuple[Change, ...]:
    """Return a change for each workload that is not ready."""
    reasons = ((workload, _get_unready_reason(context, datacenter, workload)) for workload in workloads)
    return tuple(Change("await", workload.title, datacenter.name, reason) for workload, reason in reasons if reason)


def wait_until_ready(
    context: Context,
    task: str,
    datacenter: Datacenter,
    *workloads: Workload,
    meanwhile: Callable[[], None] = lambda: None,
) -> None:
    """Wait until all workloads are ready. Errors describe the pods that are not ready.

    Finish a replacement of mesh gateways first, because a paused Deployment would never become up to date.
    Call ``meanwhile`` each time a workload is not ready.
    """

    def pending(workload: Workload) -> str:
        if reason := _get_unready_reason(context, datacenter, workload):
            meanwhile()
        return reason

    for workload in workloads:
        if workload is GATEWAYS:
            gateway_replacement.finish_interrupted(context, task, datacenter)
        context.wait(task, datacenter.name, partial(pending, workload), pods={datacenter.name: workload.selector})
        if workload is INJECTOR:
            _delete_stale_lease(context, task, datacenter)


def has_object(context: Context, datacenter: Datacenter, kind: str, name: str) -> bool:
    """Return whether an object exists in a datacenter's namespace."""
    return context.kube[datacenter.name].get(Ref(kind, name, datacenter.namespace)) is not None


def restart(context: Context, task: str, datacenter: Datacenter, workload: Workload, reason: str) -> None:
    """Restart a workload's pods like ``kubectl rollout restart``, and wait until the new pods are ready.

    Don't restart pods again for the same reason, so that an interrupted run can continue.
    """
    if workload is SERVERS:
        node_loss.require_servers(context, datacenter, "restart the Consul servers")
    if workload is GATEWAYS and gateway_replacement.can_replace(context, datacenter):
        gateway_replacement.replace_pods(context, task, datacenter, reason)
    else:
        change = {"spec": {"template": {"metadata": {"annotations": {RESTART_ANNOTATION: reason}}}}}
        context.kube[datacenter.name].patch(Ref(workload.kind, workload.name, datacenter.namespace), change)
    wait_until_ready(context, task, datacenter, workload)


def restart_clients(context: Context, task: str, datacenter: Datacenter, reason: str) -> None:
    """Restart all Deployments of the official chart that connect to Consul, one after the other.

    They read the CA and log in only when they start. The injector is first, because it registers the gateways.
    """
    clients = {workload.name: workload for workload in (INJECTOR, GATEWAYS)}
    for found in context.kube[datacenter.name].list("Deployment", datacenter.namespace, selector=names.CONSUL_OBJECTS):
        name = found["metadata"]["name"]
        spec = found["spec"]
        volumes = spec["template"]["spec"].get("volumes") or ()
        if any((volume.get("secret") or {}).get("secretName") == names.CA for volume in volumes):
            selector = ",".join(f"{key}={value}" for key, value in spec["selector"]["matchLabels"].items())
            clients.setdefault(name, Workload("Deployment", name, f"{name} pod", selector))
    for workload in clients.values():
        restart(context, task, datacenter, workload, reason)


def _get_unready_reason(context: Context, datacenter: Datacenter, workload: Workload) -> str:
    kube = context.kube[datacenter.name]
    found = kube.get(Ref(workload.kind, workload.name, datacenter.namespace))
    reason = pods.get_unready_reason(found, workload.title)
    if reason and found and workload.optional:
        ready = pods.count_ready_pods(kube, datacenter.namespace, workload.selector, workload.optional)
        return pods.get_unready_reason(found, workload.title, ready)
    return reason


def _delete_stale_lease(context: Context, task: str, datacenter: Datacenter) -> None:
    """Delete the controller's Lease if its holder was replaced, for example by an upgrade.

    Injectors don't release the Lease when they end. Until the Lease expires after 90 s, the new injector would sync no
    custom resources and register no mesh gateways.
    """
    kube = context.kube[datacenter.name]
    ref = Ref("Lease", names.CONTROLLER_LOCK, datacenter.namespace)

    def pending() -> str:
        lease = kube.get(ref) or {}
        holder = str((lease.get("spec") or {}).get("holderIdentity") or "").partition("_")[0]
        pod = kube.get(Ref("Pod", holder, datacenter.namespace)) if holder else None
        if pod:
            return f"injector {holder} not deleted yet" if pod["metadata"].get("deletionTimestamp") else ""
        if holder:
            with contextlib.suppress(ConflictError):
                kube.delete(ref, version=lease["metadata"]["resourceVersion"])
        return ""

    context.wait(task, datacenter.name, pending)
