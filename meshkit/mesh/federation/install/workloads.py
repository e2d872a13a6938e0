"""Wait for the workloads of a datacenter."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.components import GATEWAYS, SERVERS, Workload
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import gateway_replacement

RESTART_ANNOTATION = "meshkit.dev/restarted-for"


def get_workloads(context: Context) -> tuple[Workload, ...]:
    """Return the workloads of a datacenter in the order in which they become ready."""
    return get_chart(context.federation).pods.workloads


def find_unready(context: Context, datacenter: Datacenter, *workloads: Workload) -> tuple[Change, ...]:
    """Return a change for each workload that is not ready."""
    reasons = zip(workloads, call_each(partial(_get_unready_reason, context, datacenter), workloads), strict=True)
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
        get_chart(context.federation).installation.finish_start(context, task, datacenter, workload)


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
    """Restart the workloads that read the CA and log in only when they start, one after the other."""
    for workload in get_chart(context.federation).installation.list_clients(context, datacenter):
        restart(context, task, datacenter, workload, reason)


def watch_consul(context: Context, *datacenters: Datacenter) -> Context:
    """Return a context whose waits also watch the pods on which these datacenters' other pods depend."""
    return get_chart(context.federation).installation.watch_pods(context, datacenters)


def _get_unready_reason(context: Context, datacenter: Datacenter, workload: Workload) -> str:
    kube = context.kube[datacenter.name]
    found = kube.get(Ref(workload.kind, workload.name, datacenter.namespace))
    reason = pod_problems.get_unready_reason(found, workload.title)
    if reason and found and workload.optional:
        ready = pod_problems.count_ready_pods(kube, datacenter.namespace, workload.selector, workload.optional)
        return pod_problems.get_unready_reason(found, workload.title, ready)
    return reason
