"""Install and remove a federation's scheduled probes, together with their intentions."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from copy import deepcopy
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value
from meshkit.base.model.changes import Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import helm_releases
from meshkit.mesh.consul.consul_names import SERVER_API
from meshkit.mesh.consul.intention_owners import SCHEDULE, Owner
from meshkit.mesh.federation.config_entries import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.datacenter_values import schedule_values
from meshkit.mesh.federation.install import releases
from meshkit.mesh.federation.probe_targets import targets
from meshkit.mesh.federation.probe_targets.mesh_discovery import discover_mesh
from meshkit.probes.control import agent_program, agent_reader, probe_agent, schedule_release, schedules
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.node_control import node_schedules
from meshkit.probes.pod.gateway_targets import is_for_gateway
from meshkit.probes.probe import parse_probe
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec

FOLLOWS_GATEWAYS = "meshkit.dev/follows-gateways"
"""The annotation of a schedule whose CronJobs and node collector read the gateways' current addresses."""


def list_unused(context: Context, wanted: Sequence[ProbeSpec]) -> list[Deletion]:
    """Return what ``deploy_schedule`` deletes in the clusters that no longer send probes."""
    try:
        if not schedules.read_schedules(context):
            return []
        resolved = targets.resolve_probes(context, wanted)
        return schedules.list_deletions(context, [dc for dc in context.clusters if not resolved.probes.get(dc.name)])
    except MeshkitError:  # deploy_schedule reports it, and a dry run needs no clusters
        return []


def deploy_schedule(context: Context, schedule: ScheduleSpec) -> None:
    """Install the schedule in all clusters and wait until the agents use it.

    An error in one cluster does not affect the other clusters. Run the command again to complete the schedule.
    """
    wanted = schedule.entries
    selection = f"--federation {context.federation.name}"
    node_schedules.require_permissions(context, wanted)
    view = discover_mesh(context) if any(spec.by for spec in wanted) else None
    resolved = targets.resolve_probes(context, wanted, view)
    gateways = {name: [address] for name, address in view.gateways.items()} if view else {}
    primary = context.federation.primary

    def install(dc: Datacenter) -> None:
        given = schedule_values(context.federation, dc, agent_program.get_archive_name())
        nodes = node_schedules.create_values(wanted, dc.name, gateways, dc.probe)
        outages = schedules.create_outage_values(context, dc, schedule, resolved, selection)
        values = node_schedules.add_tolerations(context, dc, {**given, **nodes, **outages})
        release = schedules.create_release(dc, wanted, resolved, values)
        agent_reader.read_schedule_map(context, dc)  # don't replace a schedule of a newer format
        holding = (
            temporary_intentions.replace_pairs(context, resolved.pairs, Owner(SCHEDULE))
            if dc == primary
            else nullcontext()
        )
        with holding:
            schedules.install_release(context, dc, release)
        if nodes:
            node_schedules.wait_for_collector(context, schedules.TASK, dc)

    context.each(install)


def update_ca(context: Context, task: str, dc: Datacenter, trusted: str) -> None:
    """Make a datacenter's scheduled requests to its Consul servers trust these CA certificates."""
    if agent_reader.read_schedule_map(context, dc) is None:
        return
    found = schedule_release.read_values(context, dc)
    probes = [probe for part in (found, *found.get("jobs", ())) for probe in part.get("probes", ())]
    requests = [probe["target"] for probe in probes if probe["target"].get("connect_host") == SERVER_API]
    for target in requests:
        target["roots"] = trusted
    if requests:
        # An older program can't read the configuration that this chart writes.
        if found.get("jobs") or found.get("nodes"):
            found["archive"] = probe_agent.ensure_archive(context, dc)
        helm_releases.install(context, task, dc, schedule_release.wrap_values(found))


def find_address_update(context: Context, dc: Datacenter) -> dict[str, Any] | None:
    """Return the values with which to upgrade a schedule that would miss the gateways' new addresses, or None.

    CronJobs and nodes of earlier versions need the current program. Without a keeper, all probes need the addresses.
    """
    found = context.kube[dc.name].get(Ref("ConfigMap", SCHEDULE_RELEASE, dc.namespace))
    has_old_program = FOLLOWS_GATEWAYS not in (get_value(found, "metadata.annotations") or {})
    if found is None or (dc.has_keeper and not has_old_program):
        return None
    installed = schedule_release.read_values(context, dc)
    values = deepcopy(installed)
    parts = (values.get("nodes") or {}, *values.get("jobs", ()))
    if not dc.has_keeper:
        _set_addresses(context, _list_gateway_probes(values, *parts))
    needs_program = has_old_program and bool(_list_gateway_probes(*parts))
    return values if needs_program or values != installed else None


def _list_gateway_probes(*parts: Mapping[str, Any]) -> list[dict[str, Any]]:
    return [probe for part in parts for probe in part.get("probes", ()) if is_for_gateway(parse_probe(probe))]


def _set_addresses(context: Context, probes: Sequence[dict[str, Any]]) -> None:
    addresses = releases.get_gateway_addresses(context) or {}
    for probe in probes:
        name = parse_probe(probe).series.destination
        if name in addresses:
            probe["target"] |= {"host": addresses[name], "port": context.get_cluster(name).gateway_port}


def follow_gateways(context: Context, task: str, dc: Datacenter) -> None:
    """Upgrade a schedule that would miss the gateways' new addresses. Its probes and results stay."""
    values = find_address_update(context, dc)
    if values is None:
        return
    if values.get("nodes") and not all(map(context.kube[dc.name].can, node_schedules.PERMISSIONS)):
        text = "scheduled probes keep the gateways' addresses until a cluster administrator runs: meshkit federate"
        context.observe(Note(text, dc.name))
        return
    values["archive"] = probe_agent.ensure_archive(context, dc)
    helm_releases.install(context, task, dc, schedule_release.wrap_values(values))


def remove_schedule(context: Context) -> bool:
    """Remove the schedule and its intentions from all clusters. Return False if no cluster has a schedule.

    An error in one cluster does not affect the other clusters. After an error, run the command again.
    """
    primary = context.federation.primary

    def uninstall(dc: Datacenter) -> bool:
        there = context.helm(dc.name).release(SCHEDULE_RELEASE, dc.namespace) is not None
        schedules.uninstall(context, dc)
        if dc == primary:
            temporary_intentions.remove(context, SCHEDULE)
        return there

    return any(context.each(uninstall).values())
