"""Install Consul with Helm in all new clusters at the same time, and update existing datacenters one after the other.

The next steps wait for the pods, because Helm would only report "timed out waiting for the condition". Only helm can
wait for the official chart's hooks, so helm runs in the background until the step ``proxies``.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain, permutations

from meshkit.base import kubernetes
from meshkit.base.errors import UnreachableError
from meshkit.base.events import Progress
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import write_each
from meshkit.deploy.rollout import roll_out
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, SERVER_SELECTOR, SERVERS
from meshkit.mesh.federation import mesh_components
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import (
    gateway_replacement,
    mesh_releases,
    mesh_workloads,
    probe_programs,
    release_objects,
)
from meshkit.mesh.federation.steps import settings_step, verify_step

TASK = "datacenters"
HEAD_START_S = 1.5
"""The longest time by which the primary's helm starts earlier. From far away, each helm takes several seconds."""


def plan(context: Context) -> tuple[Change, ...]:
    """Return the releases that are not up to date, and the objects that were deleted or edited in the others."""
    datacenters = context.federation.datacenters
    addresses = mesh_releases.get_gateway_addresses(context)
    if addresses is None:
        if context.federation.gitops:
            return tuple(Change("await", f"{CONSUL_RELEASE}, by GitOps", dc.name) for dc in datacenters)
        return tuple(Change("create", f"Helm release {CONSUL_RELEASE}", dc.name) for dc in datacenters)
    damaged = context.each(lambda dc: release_objects.find_damage(context, dc, addresses))
    return (*_find_outdated(context, addresses), *chain.from_iterable(damaged.values()))


def _find_outdated(context: Context, addresses: Mapping[str, str]) -> tuple[Change, ...]:
    found = context.each(
        lambda dc: mesh_releases.find_change(context, dc, mesh_releases.create_consul_spec(context, dc, addresses))
    )
    return tuple(change for change in found.values() if change)


def act(context: Context) -> None:
    """Update working datacenters one after the other, then install or upgrade all other datacenters at the same time.

    If the chart asks for it, start the primary first. A secondary requests its CA 2, 6 and 14 s after it has a leader
    (``retryLoopBackoff`` in Consul's leader_connect.go), and the primary should respond to the second request.
    """
    addresses = mesh_releases.require_gateway_addresses(context)
    chart = get_chart(context.federation)
    if chart.tokens.replicates_at_once and not context.federation.gitops:
        _require_data(context)
    context.each(lambda dc: release_objects.recreate(context, dc, addresses))
    working = [] if context.federation.gitops else _find_working(context)
    if working:
        _update_in_turn(context, working, addresses)
    others = [dc for dc in context.federation.datacenters if dc not in working]
    has_started = threading.Event()
    if not any(dc.primary for dc in others):
        has_started.set()

    def ensure(dc: Datacenter) -> None:
        try:
            if not dc.primary and chart.starts_primary_first and not context.federation.gitops:
                if not _has_volumes(context, dc):
                    context.empty.add(dc.name)
                has_started.wait(HEAD_START_S)
            has_old_servers = chart.has_jobs and mesh_components.has_object(context, dc, "StatefulSet", SERVERS)
            _start_install(context, dc, addresses)
        finally:
            if dc.primary:
                has_started.set()
        if has_old_servers:
            # Wait here, because the next steps would use the old servers before helm restarts them.
            has_started.wait()
            chart.installation.wait_for_jobs(mesh_workloads.watch_consul(context, context.federation.primary), TASK, dc)
            mesh_workloads.wait_until_ready(context, TASK, dc, mesh_components.SERVERS)

    # The primary must be among the first calls, because the others wait for it.
    context.each(ensure, sorted(others, key=lambda dc: not dc.primary))


def _start_install(context: Context, datacenter: Datacenter, addresses: Mapping[str, str]) -> None:
    """Install Consul. Meanwhile, store the programs for the step ``proxies``, because helm mostly waits."""
    consul = mesh_releases.create_consul_spec(context, datacenter, addresses)
    calls = [partial(mesh_releases.start_install, context, TASK, datacenter, consul)]
    if not context.federation.gitops:
        probe = mesh_releases.create_probe_spec(context, datacenter)
        calls.append(partial(probe_programs.create_config_maps, context, datacenter, probe))
    write_each(lambda call: call(), calls)


def _has_volumes(context: Context, datacenter: Datacenter) -> bool:
    kube = context.kube[datacenter.name]
    return bool(kube.list("PersistentVolumeClaim", datacenter.namespace, selector=SERVER_SELECTOR))


def _require_data(context: Context) -> None:
    """Refuse to install an empty primary. The chart would create the token for replicating from it."""
    primary = context.federation.primary
    consul = None
    if _has_volumes(context, primary):
        try:
            consul = context.consul(primary.name)
            consul.policies()
        except UnreachableError:
            if not _is_recovering(context, primary):
                return  # this run may repair the servers
            consul = None
    secondaries = context.select(partial(_can_have_data, context), context.federation.secondaries)
    settings_step.require_data(context, consul, secondaries)


def _is_recovering(context: Context, primary: Datacenter) -> bool:
    """Return whether the primary's release has no mesh gateways, which only an unfinished recovery causes."""
    helm = context.helm(primary.name)
    if helm.release(CONSUL_RELEASE, primary.namespace) is None:
        return False
    return bool(kubernetes.get_value(helm.values(CONSUL_RELEASE, primary.namespace), "meshGateway.replicas") == 0)


def _can_have_data(context: Context, datacenter: Datacenter) -> bool:
    """Return whether a datacenter has servers, unless its first installation is incomplete and no server is ready."""
    servers = mesh_components.SERVERS.read(context, datacenter)
    if servers is None:
        return False
    return bool(servers.get("status", {}).get("readyReplicas")) or mesh_components.has_probe(context, datacenter)


def _find_working(context: Context) -> list[Datacenter]:
    """Return the datacenters whose servers and gateways are ready, and the canary if its installation was complete."""

    def is_working(dc: Datacenter) -> bool:
        if dc.name == context.canary and mesh_components.has_probe(context, dc):
            return True
        return not mesh_workloads.find_unready(context, dc, mesh_components.SERVERS, mesh_components.GATEWAYS)

    return context.select(is_working)


def _update_in_turn(context: Context, working: Sequence[Datacenter], addresses: Mapping[str, str]) -> None:
    """Update a group of datacenters, verify the mesh, then continue with the next group.

    If the mesh was already unhealthy, skip the verification, because a repair may need changes in several datacenters.
    Always verify a canary if the primary works, because an earlier run may have stopped there. Without all mesh probes,
    which a later step installs, nothing can be verified.
    """
    outdated = {change.datacenter for change in _find_outdated(context, addresses)}
    has_canary = any(dc.name == context.canary for dc in working)
    chosen = [dc for dc in working if dc.name in {*outdated, context.canary}] if outdated else []
    if not chosen:
        return
    has_probes = all(context.each(lambda dc: mesh_components.has_probe(context, dc), working).values())
    can_verify = has_probes and any(dc.primary for dc in working)
    is_verified = can_verify and (has_canary or not verify_step.find_failed_check(context, working))

    def verify_group(group: Sequence[Datacenter]) -> None:
        if is_verified:
            verify_datacenters(context, TASK, group, working)

    roll_out(context, lambda dc: update_consul(context, TASK, dc, addresses), chosen, verify=verify_group)


def update_consul(context: Context, task: str, datacenter: Datacenter, addresses: Mapping[str, str]) -> None:
    """Upgrade a datacenter's Consul release if it is not up to date, and wait for its servers and gateways."""
    wanted = mesh_releases.create_consul_spec(context, datacenter, addresses)
    if mesh_releases.find_change(context, datacenter, wanted) and gateway_replacement.can_replace(context, datacenter):
        mesh_releases.require_servers(context, datacenter, wanted)
        gateway_replacement.pause_rollout(context, datacenter)
    mesh_releases.install(context, task, datacenter, wanted)
    installed = [
        workload for workload in mesh_workloads.get_workloads(context) if workload is not mesh_components.PROBES
    ]
    mesh_workloads.wait_until_ready(context, task, datacenter, *installed)
    context.observe(Progress(task, "", datacenter.name))


def verify_datacenters(
    context: Context, task: str, changed: Sequence[Datacenter], working: Sequence[Datacenter]
) -> None:
    """Check all working datacenters, and requests between the changed datacenters and all working datacenters."""
    context.each(
        lambda dc: mesh_workloads.wait_until_ready(context, task, dc, *mesh_workloads.get_workloads(context)), working
    )
    pairs = [pair for pair in permutations(working, 2) if any(dc in changed for dc in pair)]
    verify_step.verify_pairs(context, pairs, working)
