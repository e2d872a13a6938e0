"""Install and remove a federation's scheduled probes, and keep them current when the federation changes.

A schedule contains resolved probes, with the addresses, ports and CA of the day of its installation, and it owns the
intentions that they need. So other commands update it: a new CA, new addresses of gateways, and the removal of
datacenters, whose probes the remaining clusters then drop. An error in one cluster does not affect the others.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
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
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.consul_names import SERVER_API
from meshkit.mesh.consul.intention_owners import SCHEDULE, Owner
from meshkit.mesh.federation import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.datacenter_values import schedule_values
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.mesh.federation.probe_targets.mesh_discovery import discover_mesh
from meshkit.probes.control import agent_config_maps, agent_program, agent_reader, schedule_release
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.evaluation.connection_layers import MESH
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.node_control import node_schedules
from meshkit.probes.nodes.node_results import DNS, NODE, PEERS, ZONE
from meshkit.probes.pod.gateway_targets import is_for_gateway
from meshkit.probes.probe import list_references, parse_probe
from meshkit.probes.probe_spec import LAYER_PROBES, SERVICE, ProbeSpec, ScheduleSpec

FOLLOWS_GATEWAYS = "meshkit.dev/follows-gateways"
"""The annotation of a schedule whose CronJobs and node collector read the gateways' current addresses."""


def list_unused(context: Context, wanted: Sequence[ProbeSpec]) -> list[Deletion]:
    """Return what ``deploy_schedule`` deletes in the clusters that no longer send probes."""
    try:
        if not schedule_release.read_schedules(context):
            return []
        resolved = mesh_runs.resolve_probes(context, wanted)
        return schedule_release.list_deletions(
            context, [dc for dc in context.clusters if not resolved.probes.get(dc.name)]
        )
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
    resolved = mesh_runs.resolve_probes(context, wanted, view)
    gateways = {name: [address] for name, address in view.gateways.items()} if view else {}
    primary = context.federation.primary

    def install(dc: Datacenter) -> None:
        given = schedule_values(context.federation, dc, agent_program.get_archive_name())
        nodes = node_schedules.create_values(wanted, dc.name, gateways, dc.probe)
        outages = schedule_release.create_outage_values(context, dc, schedule, resolved, selection)
        values = node_schedules.add_tolerations(context, dc, {**given, **nodes, **outages})
        release = schedule_release.create_release(dc, wanted, resolved, values)
        agent_reader.read_schedule_map(context, dc)  # don't replace a schedule of a newer format
        holding = (
            temporary_intentions.replace_pairs(context, resolved.pairs, Owner(SCHEDULE))
            if dc == primary
            else nullcontext()
        )
        with holding:
            schedule_release.install_release(context, dc, release)
        if nodes:
            node_schedules.wait_for_collector(context, schedule_release.TASK, dc)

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
            found["archive"] = agent_config_maps.ensure_archive(context, dc)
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
    addresses = mesh_releases.get_gateway_addresses(context) or {}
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
    values["archive"] = agent_config_maps.ensure_archive(context, dc)
    helm_releases.install(context, task, dc, schedule_release.wrap_values(values))


def remove_schedule(context: Context) -> bool:
    """Remove the schedule and its intentions from all clusters. Return False if no cluster has a schedule.

    An error in one cluster does not affect the other clusters. After an error, run the command again.
    """
    primary = context.federation.primary

    def uninstall(dc: Datacenter) -> bool:
        there = context.helm(dc.name).release(SCHEDULE_RELEASE, dc.namespace) is not None
        schedule_release.uninstall(context, dc)
        if dc == primary:
            temporary_intentions.remove(context, SCHEDULE)
        return there

    return any(context.each(uninstall).values())


Json = dict[str, Any]

PRUNING_HINT = "Remove these datacenters from your probes.yaml, then run: meshkit probe schedule -f probes.yaml"


def prune_schedules(context: Context, removed: Collection[str]) -> None:
    """Drop the scheduled probes of the ``removed`` datacenters, and correct the ports of the mesh layer.

    ``context`` has only the remaining datacenters. Report errors as notes, so that the caller can continue.
    """
    names = ", ".join(removed)
    dropped, errors = context.try_each(lambda dc: _prune_cluster(context, dc, removed))
    if entries := sorted({name for found in dropped.values() for name in found}):
        text = f"dropped the scheduled probes to {names} (entries: {', '.join(entries)})"
        context.observe(Note(f"{text}. If your probes.yaml names these datacenters, remove them there too"))
    for name, error in errors.items():
        context.observe(Note(f"can't drop the scheduled probes to {names}: {error.message}. {PRUNING_HINT}", name))
    try:
        temporary_intentions.remove(context, SCHEDULE, keep=context.federation.pairs)
    except MeshkitError as error:
        context.observe(Note(f"can't delete the schedule's intentions for {names}: {error.message}. {PRUNING_HINT}"))


def _prune_cluster(context: Context, dc: Datacenter, removed: Collection[str]) -> set[str]:
    """Upgrade a cluster's schedule, and return the names of the entries that lost probes.

    A schedule without probes stays installed, so that its webhook can report the end of open outages.
    """
    if agent_reader.read_schedule_map(context, dc) is None:
        return set()
    helm = context.helm(dc.name)
    installed = schedule_release.read_values(context, dc)
    values = deepcopy(installed)
    try:
        dropped = _drop_probes(values, removed)
        _set_ports(values, {other.name: port for other, port in upstream_ports(context.federation, dc).items()})
    except (ValueError, TypeError, KeyError, AttributeError) as error:
        raise MeshkitError(f"can't parse the values of Helm release {SCHEDULE_RELEASE}", scope=dc.name) from error
    release = helm.release(SCHEDULE_RELEASE, dc.namespace)
    is_interrupted = release is not None and release.status != "deployed"  # Helm already returns the new values
    if values != installed or is_interrupted:
        if values.get("jobs") or values.get("nodes"):  # an older program can't read what this chart writes
            values["archive"] = agent_config_maps.ensure_archive(context, dc)
        helm_releases.install(context, schedule_release.TASK, dc, schedule_release.wrap_values(values))
    return dropped


def _drop_probes(values: Json, removed: Collection[str]) -> set[str]:
    """Remove the datacenters from Helm values. Return the names of the entries that lost probes."""
    entries = json.loads(values["wanted"])
    # The series of an entry without a datacenter has the entry's name as its destination.
    outside = {entry["name"] for entry in entries if _is_mechanism(entry) and not entry.get("destinations")}
    dropped: set[str] = set()
    for part in (values, *values["jobs"]):
        gone = [
            probe
            for probe in part["probes"]
            if probe["series"]["destination"] in removed and _get_entry_name(probe) not in outside
        ]
        part["probes"] = [probe for probe in part["probes"] if probe not in gone]
        dropped.update(map(_get_entry_name, gone))
    values["jobs"] = [job for job in values["jobs"] if job["probes"]]
    unused = dropped - {_get_entry_name(probe) for probe in _list_probes(values)}
    narrowed = (_narrow_entry(entry, removed) for entry in entries)
    kept = [entry for entry in narrowed if entry and (entry.get("by") or entry["name"] not in unused)]
    deleted = {entry["name"] for entry in entries if entry["name"] not in {each["name"] for each in kept}}
    if kept != entries:
        values["wanted"] = json.dumps(kept, sort_keys=True)
    if values.get("nodes"):
        of_mechanisms = {entry["name"] for entry in entries if entry.get("by") and _is_mechanism(entry)}
        _drop_node_probes(values, [entry for entry in kept if entry.get("by")], {*removed, *(deleted & of_mechanisms)})
    if dropped:
        _narrow_permissions(values)
    return dropped | deleted


def _narrow_entry(entry: Json, removed: Collection[str]) -> Json | None:
    """Return a stored entry without the datacenters, or None if it named no other destination."""
    lists = {key: [name for name in entry[key] if name not in removed] for key in ("sources", "destinations")}
    is_emptied = entry["destinations"] and not lists["destinations"]  # an empty list would mean all datacenters
    return None if is_emptied else entry | lists


def _drop_node_probes(values: Json, entries: Sequence[Json], removed: Collection[str]) -> None:
    """Keep only the nodes' probes that ``entries`` need. Without any, remove the nodes' agents and their collector.

    A node's probe has a datacenter or an entry as its destination, so ``removed`` contains names of both.
    """
    named = {entry["name"] for entry in entries if _is_mechanism(entry)}
    layers = [entry for entry in entries if not _is_mechanism(entry)]

    def is_needed(probe: Json) -> bool:
        name = probe["series"]["destination"]
        if name in named:
            return True
        if name in (PEERS, DNS):
            return bool(layers)
        is_gateway = any(name in entry["destinations"] or not entry["destinations"] for entry in layers)
        return is_gateway and name not in removed

    nodes = values["nodes"]
    nodes["probes"] = [probe for probe in nodes["probes"] if is_needed(probe)]
    nodes["by"] = NODE if any(entry["by"] == NODE for entry in entries) else ZONE
    if not nodes["probes"]:
        del values["nodes"]


def _narrow_permissions(values: Json) -> None:
    """Remove the access to Secrets and raw sockets that only dropped probes needed."""
    webhook = values.get("outages", {}).get("webhook")
    of_jobs = [probe for job in values["jobs"] for probe in job["probes"]]
    for key, probes in (("secrets", values["probes"]), ("jobSecrets", of_jobs)):
        needed = {reference.secret for reference in list_references(map(parse_probe, probes))}
        if webhook and key == "secrets":
            needed.add(webhook["url"]["secret"])
        if key in values:
            values[key] = [name for name in values[key] if name in needed]
    values["netRaw"] = any(probe["mechanism"] == "path" for probe in _list_probes(values))


def _set_ports(values: Json, ports: Mapping[str, int]) -> None:
    """Point the mesh layer's probes at the upstreams' current ports, which are by datacenter."""
    for probe in _list_probes(values):
        series = probe["series"]
        if series["probe"] == MESH and probe["mechanism"] == EchoTarget.mechanism and series["destination"] in ports:
            probe["target"]["port"] = ports[series["destination"]]


def _list_probes(values: Json) -> list[Json]:
    return [probe for part in (values, *values["jobs"]) for probe in part["probes"]]


def _get_entry_name(probe: Json) -> str:
    return str(probe["id"]).partition("/")[0]


def _is_mechanism(entry: Json) -> bool:
    return schedule_release.OLD_KINDS.get(entry["kind"], entry["kind"]) not in (LAYER_PROBES, SERVICE)
