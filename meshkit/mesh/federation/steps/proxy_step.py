"""Install a probe in each datacenter, and wait until servers, gateways and probes are ready.

Probes are not installed earlier, because they would take CPU time from the servers.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from functools import partial

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.concurrent_calls import collect_together
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE, probe_service
from meshkit.mesh.federation import mesh_components, temporary_intentions
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import (
    consul_timers,
    gateway_replacement,
    mesh_releases,
    mesh_workloads,
    probe_programs,
)
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.steps import gateway_step

TASK = "proxies"


def plan(context: Context) -> tuple[Change, ...]:
    """Return the probes that are not up to date and the workloads that are not ready."""
    finders = (_find_interruptions, _find_schedule_changes, _find_workload_changes)
    found = context.each(lambda dc: collect_together(*(partial(find, context, dc) for find in finders)))
    return tuple(change for changes in found.values() for change in changes)


def act(context: Context) -> None:
    """Install or upgrade the probes, and wait for all workloads.

    Also create the intentions for the step ``verify``, so that sidecars receive them while they start.
    """
    consul = context.consul(context.federation.primary.name)
    pairs = temporary_intentions.find_undecided(
        temporary_intentions.read_user_entries(consul), context.federation.pairs
    )
    temporary_intentions.allow(context, pairs, temporary_intentions.create_federate_owner(context))

    def prepare(dc: Datacenter) -> None:
        gateway_replacement.finish_interrupted(context, TASK, dc)
        wanted = mesh_releases.create_probe_spec(context, dc)
        probe_programs.create_config_maps(context, dc, wanted)
        if _can_install_early(context, dc):
            mesh_releases.install(context, TASK, dc, wanted)

    def ensure(dc: Datacenter) -> None:
        wanted = mesh_releases.create_probe_spec(context, dc)
        prompt = consul_timers.create_ca_prompt(context, dc)
        chart = get_chart(context.federation)
        mesh_workloads.wait_until_ready(
            mesh_workloads.watch_consul(context, dc), TASK, dc, *chart.pods.admitting, meanwhile=prompt
        )
        mesh_releases.install(context, TASK, dc, wanted)
        chart.installation.wait_for_jobs(context, TASK, dc)
        *consul_workloads, probes = mesh_workloads.get_workloads(context)
        mesh_workloads.wait_until_ready(context, TASK, dc, *consul_workloads, meanwhile=prompt)
        consul_timers.share_members(context, dc)
        mesh_workloads.wait_until_ready(context, TASK, dc, probes)
        if _is_probe_unregistered(context, dc):
            mesh_workloads.restart(context, TASK, dc, probes, f"registration at {context.clock.now().isoformat()}")
        gateway_step.exclude_unready_pods(context, dc)
        mesh_schedules.follow_gateways(context, TASK, dc)
        probe_programs.delete_old_archives(context, dc)

    try:
        context.each(prepare)
        _wait_for_primary(mesh_workloads.watch_consul(context, *context.federation.datacenters))
        context.each(ensure)
        mesh_workloads.run_requested_restarts(context, TASK)
    except BaseException:
        with contextlib.suppress(MeshkitError):
            temporary_intentions.remove(context, temporary_intentions.VERIFICATION)
        raise


def _can_install_early(context: Context, datacenter: Datacenter) -> bool:
    """Return whether a datacenter gets its first probe, whose pod needs no injector and waits for Consul by itself."""
    needs_others = get_chart(context.federation).pods.admitting or context.federation.gitops
    return not needs_others and not mesh_components.has_probe(context, datacenter)


def _wait_for_primary(context: Context) -> None:
    """Wait for the primary's mesh gateways. If they can't start, the secondaries would wait until the timeout."""
    primary = context.federation.primary
    chart = get_chart(context.federation)
    mesh_workloads.wait_until_ready(context, TASK, primary, *chart.pods.admitting)
    chart.installation.wait_for_jobs(context, TASK, primary)
    mesh_workloads.wait_until_ready(context, TASK, primary, mesh_components.SERVERS, mesh_components.GATEWAYS)


def _find_interruptions(context: Context, datacenter: Datacenter) -> Iterator[Change]:
    if context.installs.is_running(datacenter.name):
        # Workloads that are ready now may be those from before the upgrade.
        yield Change("await", f"Helm release {CONSUL_RELEASE}", datacenter.name, "helm is still running")
    if gateway_replacement.is_interrupted(context, datacenter):
        yield Change("replace", "mesh gateway pod", datacenter.name, "an earlier replacement was interrupted")
    if mesh_workloads.read_restart_request(context, datacenter):
        yield mesh_workloads.create_restart_change(datacenter)


def _find_schedule_changes(context: Context, datacenter: Datacenter) -> Iterator[Change]:
    if mesh_schedules.find_address_update(context, datacenter):
        yield Change("update", "scheduled probes", datacenter.name, "they don't follow the gateways' addresses yet")


def _find_workload_changes(context: Context, datacenter: Datacenter) -> Iterator[Change]:
    change = mesh_releases.find_change(context, datacenter, mesh_releases.create_probe_spec(context, datacenter))
    if change:
        yield change
    elif probe_programs.is_keeper_missing(context, datacenter):
        yield Change("create", "ConfigMap with the keeper's program", datacenter.name)
    elif unready := mesh_workloads.find_unready(context, datacenter, *mesh_workloads.get_workloads(context)):
        yield from unready
    elif _is_probe_unregistered(context, datacenter):
        yield Change("replace", "mesh probe pod", datacenter.name, "Consul's catalog lacks the mesh probe")


def _is_probe_unregistered(context: Context, datacenter: Datacenter) -> bool:
    """Return whether Consul has lost the entry that the mesh probe writes only when its pod starts."""
    try:
        return probe_service(datacenter.name) not in context.consul(datacenter.name).services(datacenter.name)
    except MeshkitError:
        return False  # the step "verify" reports servers that don't respond
