"""Install the official chart, whose Jobs set up ACLs, and start its pods.

Helm waits for the Jobs, and these wait for the primary. So helm runs in the background. If a Job fails, helm reports
only a timeout. So meshkit watches the Jobs, and shows the log of the pod that failed. Before an install, meshkit
deletes the Jobs and the controller's Lease that an earlier install left.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.errors import ConflictError, DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Progress
from meshkit.base.kubernetes import has_condition, kubectl
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import pod_problems
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.consul import consul_names
from meshkit.mesh.consul.consul_names import CONSUL_OBJECTS, CONTROLLER_LOCK, SERVERS
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import GATEWAYS, Workload

INJECTOR = Workload("Deployment", consul_names.INJECTOR, title="injector", selector=consul_names.INJECTOR_SELECTOR)


def start(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Start helm in the background, unless the release is up to date."""
    if helm_releases.find_change(context, datacenter, wanted):
        start_install(context, task, datacenter, wanted)


def watch_pods(context: Context, datacenters: Sequence[Datacenter]) -> Context:
    """Return a context whose waits watch all pods of the chart in these datacenters.

    These pods depend on each other and on Jobs, so a wait for one pod can last because another pod can't start.
    """
    return replace(context, watched={dc.name: consul_names.CONSUL_OBJECTS for dc in datacenters})


def finish_start(context: Context, task: str, datacenter: Datacenter, workload: Workload) -> None:
    """Let a new injector become the leader at once."""
    if workload is INJECTOR:
        _delete_stale_lease(context, task, datacenter)


def list_clients(context: Context, datacenter: Datacenter) -> list[Workload]:
    """Return all Deployments that connect to Consul. The injector is first, because it registers the gateways."""
    clients = {workload.name: workload for workload in (INJECTOR, GATEWAYS)}
    for found in context.kube[datacenter.name].list(
        "Deployment", datacenter.namespace, selector=consul_names.CONSUL_OBJECTS
    ):
        name = found["metadata"]["name"]
        spec = found["spec"]
        volumes = spec["template"]["spec"].get("volumes") or ()
        if any((volume.get("secret") or {}).get("secretName") == consul_names.CA for volume in volumes):
            selector = ",".join(f"{key}={value}" for key, value in spec["selector"]["matchLabels"].items())
            clients.setdefault(name, Workload("Deployment", name, title=f"{name} pod", selector=selector))
    return list(clients.values())


def _delete_stale_lease(context: Context, task: str, datacenter: Datacenter) -> None:
    """Delete the controller's Lease if its holder was replaced, for example by an upgrade.

    Injectors don't release the Lease when they end. Until the Lease expires after 90 s, the new injector would sync no
    custom resources and register no mesh gateways.
    """
    kube = context.kube[datacenter.name]
    ref = Ref("Lease", consul_names.CONTROLLER_LOCK, datacenter.namespace)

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


def start_install(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Start helm in the background. Wait until helm has applied the workloads or has ended."""
    kube = context.kube[datacenter.name]
    helm = context.helm(datacenter.name)
    helm.repair(wanted.name, datacenter.namespace)  # before deleting Jobs, because it may create them again
    _delete_leftovers(context, task, datacenter)
    servers = Ref("StatefulSet", SERVERS, datacenter.namespace)
    is_upgrade = kube.get(servers) is not None

    def install(stop: threading.Event) -> None:
        what = (wanted.name, datacenter.namespace, wanted.chart, wanted.values, wanted.mark)
        try:
            helm.install(*what, timeout_s=context.timeout_s, stop=stop)
        except UnreachableError as error:
            # Don't raise UnreachableError, because callers would retry.
            hint = error.hint or "run the command again"
            raise MeshkitError(error.text, hint=hint, detail=error.detail, scope=error.scope) from error

    text = f"installing Helm release {wanted.name}"
    context.observe(Progress(task, text, datacenter.name))
    context.installs.start(datacenter.name, install)

    def pending() -> str:
        if not context.installs.is_running(datacenter.name):
            return ""
        # Helm creates the Jobs after it has updated the workloads.
        found = kube.list("Job", datacenter.namespace, selector=CONSUL_OBJECTS) if is_upgrade else kube.get(servers)
        return "" if found else text

    # Don't watch pods before an upgrade has replaced them, because the upgrade may fix their problem.
    context.wait(task, datacenter.name, pending, pods=None if is_upgrade else {datacenter.name: CONSUL_OBJECTS})


def wait_for_jobs(context: Context, task: str, datacenter: Datacenter) -> None:
    """Wait until helm and all its hooks have ended. Errors contain the log of the pod that failed."""
    logs: dict[str, list[str]] = {}

    def pending() -> str:
        return _find_unfinished(context, datacenter, logs)

    try:
        context.wait(task, datacenter.name, pending, pods={datacenter.name: CONSUL_OBJECTS})
    except (pod_problems.PodError, DeadlineError):
        raise
    except MeshkitError as error:
        lines = [line for each in logs.values() for line in each]
        lines = lines or list(
            pod_problems.describe_unready_pods(context.kube[datacenter.name], datacenter, CONSUL_OBJECTS)
        )
        error.hint = error.hint or _create_hint(datacenter)
        error.detail = "\n".join((*error.detail.splitlines(), *lines))
        raise


def _find_unfinished(context: Context, datacenter: Datacenter, logs: dict[str, list[str]]) -> str:
    """Return what helm waits for. Raise MeshkitError if a Job has failed, because helm would wait until its timeout.

    Add the logs of failing pods to ``logs``, because helm deletes failed hooks with their pods.
    """
    kube = context.kube[datacenter.name]
    running = context.installs.is_running(datacenter.name)
    jobs = kube.list("Job", datacenter.namespace, selector=CONSUL_OBJECTS)
    for job in jobs:
        if job.get("status", {}).get("failed"):
            name = job["metadata"]["name"]
            lines = list(pod_problems.describe_unready_pods(kube, datacenter, f"job-name={name}"))
            logs[name] = lines or logs.get(name, [])
    failed = [job["metadata"]["name"] for job in jobs if has_condition(job, "Failed")]
    if failed and running:
        raise MeshkitError(f"Job {failed[0]} failed", hint=_create_hint(datacenter), scope=datacenter.name)
    unfinished = [job["metadata"]["name"] for job in jobs if not has_condition(job, "Complete")]
    return f"helm is waiting for {', '.join(unfinished) or 'its hooks'}" if running else ""


def _delete_leftovers(context: Context, task: str, datacenter: Datacenter) -> None:
    """Delete the Jobs of an earlier install, and the controller's Lease if the injector doesn't exist."""
    kube = context.kube[datacenter.name]
    namespace = datacenter.namespace
    if kube.get(Ref("Deployment", consul_names.INJECTOR, namespace)) is None:
        kube.delete(Ref("Lease", CONTROLLER_LOCK, namespace))
    context.wait(task, datacenter.name, lambda: _delete_jobs(kube, namespace))


def _delete_jobs(kube: Kube, namespace: str) -> str:
    """Delete the chart's Jobs, also those that an earlier helm has just created. Return what is missing."""
    for job in kube.list("Job", namespace, selector=CONSUL_OBJECTS):
        kube.delete(Ref("Job", job["metadata"]["name"], namespace))
    left = [job["metadata"]["name"] for job in kube.list("Job", namespace, selector=CONSUL_OBJECTS)]
    return f"Jobs of an earlier install not deleted yet: {', '.join(left)}" if left else ""


def _create_hint(datacenter: Datacenter) -> str:
    return f"look for the cause: {kubectl(datacenter.context, datacenter.namespace)} get jobs,pods,events"
