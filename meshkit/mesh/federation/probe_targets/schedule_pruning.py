"""Remove the probes of removed datacenters from the schedules of the remaining clusters."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from copy import deepcopy
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.deploy import helm_releases
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.intention_owners import SCHEDULE
from meshkit.mesh.federation.config_entries import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.probes.control import agent_reader, probe_agent, schedule_release, schedules
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.evaluation.layers import MESH
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.nodes.inventory import NODE, ZONE
from meshkit.probes.nodes.results import DNS, PEERS
from meshkit.probes.probe import list_references, parse_probe
from meshkit.probes.probe_spec import LAYER_PROBES, SERVICE

Json = dict[str, Any]

HINT = "Remove these datacenters from your probes.yaml, then run: meshkit probe schedule -f probes.yaml"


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
        context.observe(Note(f"can't drop the scheduled probes to {names}: {error.message}. {HINT}", name))
    try:
        temporary_intentions.remove(context, SCHEDULE, keep=context.federation.pairs)
    except MeshkitError as error:
        context.observe(Note(f"can't delete the schedule's intentions for {names}: {error.message}. {HINT}"))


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
            values["archive"] = probe_agent.ensure_archive(context, dc)
        helm_releases.install(context, schedules.TASK, dc, schedule_release.wrap_values(values))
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
    return schedules.OLD_KINDS.get(entry["kind"], entry["kind"]) not in (LAYER_PROBES, SERVICE)
