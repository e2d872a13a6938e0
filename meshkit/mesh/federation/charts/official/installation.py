"""Install the official chart, and start its pods."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.errors import ConflictError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation.charts.official import hooks
from meshkit.mesh.federation.components import GATEWAYS, Workload
from meshkit.mesh.federation.context import Context

INJECTOR = Workload("Deployment", consul_names.INJECTOR, title="injector", selector=consul_names.INJECTOR_SELECTOR)


def start(context: Context, task: str, datacenter: Datacenter, wanted: ReleaseSpec) -> None:
    """Start helm in the background, unless the release is up to date."""
    if helm_releases.find_change(context, datacenter, wanted):
        hooks.start_install(context, task, datacenter, wanted)


def wait_for_jobs(context: Context, task: str, datacenter: Datacenter) -> None:
    """Wait until helm and all its hooks have ended."""
    hooks.wait_for_hooks(context, task, datacenter)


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
