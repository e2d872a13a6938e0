"""Wait for the workloads of a datacenter, and restart them.

Each restart has a reason, which an annotation stores. So an interrupted run can continue without a second restart.

Servers also need a restart after the ACL token of running Envoys was deleted and re-created. A server silently ends a
proxy's subscriptions when their token is deleted (``LocalMaterializer.Run`` in Consul 1.14). If the token returns
before the server closes the proxy's stream, the proxy keeps its old endpoints. New pods don't help, because they have
the same service ID and share the server's state with the old ones.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import gateway_replacement
from meshkit.mesh.federation.mesh_components import GATEWAYS, PROBES, SERVERS, Workload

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
        context.kube[datacenter.name].patch(workload.get_ref(datacenter), change)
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
    found = kube.get(workload.get_ref(datacenter))
    reason = pod_problems.get_unready_reason(found, workload.title)
    if reason and found and workload.optional:
        ready = pod_problems.count_ready_pods(kube, datacenter.namespace, workload.selector, workload.optional)
        return pod_problems.get_unready_reason(found, workload.title, ready)
    return reason


RESTART_NEEDED = "meshkit.dev/restart-needed"
"""The reason for the servers' pending restart, so that the next run finishes an interrupted one."""

ENVOYS = {"mesh-gateway": GATEWAYS, "probe": PROBES}
"""The workloads with an Envoy, by the name of its token."""


def find_envoys_without_token(context: Context, missing_tokens: Collection[str]) -> list[Datacenter]:
    """Return the datacenters whose running Envoys use these tokens. New Envoys aren't ready without their token."""
    users = [workload for token, workload in ENVOYS.items() if token in missing_tokens]

    def is_affected(dc: Datacenter) -> bool:
        return any(get_value(each.read(context, dc), "status.readyReplicas") for each in users)

    return context.select(is_affected)


def create_restart_change(datacenter: Datacenter) -> Change:
    """Return the restart of a datacenter's servers."""
    return Change("replace", "Consul server pods", datacenter.name, "they stop updating Envoys whose token was deleted")


def request_restart(context: Context, datacenter: Datacenter) -> None:
    """Store that a datacenter's servers need a restart. Call this before you re-create the token."""
    _set_restart_request(context, datacenter, f"token re-created at {context.clock.now().isoformat()}")


def read_restart_request(context: Context, datacenter: Datacenter) -> str:
    """Return the reason for a pending restart, or an empty string."""
    found = SERVERS.read(context, datacenter)
    return str((get_value(found, "metadata.annotations") or {}).get(RESTART_NEEDED) or "")


def run_requested_restarts(context: Context, task: str) -> None:
    """Run the pending restarts, in one datacenter after the other."""
    reasons = context.each(lambda dc: read_restart_request(context, dc))
    for dc in context.federation.datacenters:
        if reasons[dc.name]:
            restart(context, task, dc, SERVERS, reasons[dc.name])
            _set_restart_request(context, dc, None)


def _set_restart_request(context: Context, datacenter: Datacenter, reason: str | None) -> None:
    change = {"metadata": {"annotations": {RESTART_NEEDED: reason}}}
    context.kube[datacenter.name].patch(SERVERS.get_ref(datacenter), change)
