"""Create probes that check whether the mesh allows and denies connections as the intentions require.

Each probe makes a TLS handshake with the destination's sidecar, using a certificate of the source. It also sends a few
bytes, because the sidecar checks intentions only after it receives data.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import ANY, Intention
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_request import Pair
from meshkit.mesh.federation.probe_targets.mesh_discovery import TIMEOUT_S, MeshView
from meshkit.probes.evaluation.expect import REACHABLE, REFUSED
from meshkit.probes.probe_spec import SERVICE, ProbeSpec

NAME_PREFIX = "intention"
SIDECAR_SUFFIX = "-sidecar-proxy"
PERMISSIONS = "not checked, because the intention has HTTP permissions"


@dataclass(frozen=True)
class IntentionProbes:
    """The probes to run, and notes about intentions that the probes can't check."""

    wanted: tuple[ProbeSpec, ...] = ()
    notes: tuple[str, ...] = ()


def create_intention_probes(context: Context, seen: MeshView) -> IntentionProbes:
    """Return probes for each pair of agents, and for each intention between two services in the mesh."""
    notes: list[str] = []
    try:
        found = _read_intentions(context, seen, notes)
    except MeshkitError as error:
        return IntentionProbes(notes=(f"intentions are not checked: {error.message}",))
    entries = temporary_intentions.get_user_entries(found)
    in_use = temporary_intentions.find_shared(found, context.federation.pairs)
    agents = tuple(_create_agent_specs(context, entries, in_use, notes))
    return IntentionProbes((*agents, *_create_service_specs(context, seen, entries, notes)), tuple(notes))


def _read_intentions(context: Context, seen: MeshView, notes: list[str]) -> Sequence[Manifest]:
    """Return the primary's intentions. If the primary is unreachable, return the copy of another datacenter."""
    federation = context.federation
    order = [dc.name for dc in (federation.primary, *federation.secondaries)]
    order.sort(key=lambda name: name in seen.unreachable)
    kinds = [lambda name=name: (name, context.consul(name).config_entries(config_entries.INTENTIONS)) for name in order]
    results, errors = call_all({"intentions": kinds}, TIMEOUT_S)
    if errors:
        raise errors["intentions"]
    found: tuple[str, Sequence[Manifest]] = results["intentions"]
    name, entries = found
    if name != federation.primary.name:
        primary = federation.primary.name
        notes.append(f"can't read the intentions from the primary {primary}; using those stored in {name}")
    return entries


def _create_agent_specs(
    context: Context, entries: Sequence[Manifest], in_use: Sequence[Pair], notes: list[str]
) -> Iterator[ProbeSpec]:
    for source, there in context.federation.pairs:
        names = f"{probe_service(source.name)} to {probe_service(there.name)}"
        if temporary_intentions.has_permissions(entries, (source, there)):
            notes.append(f"{names}: {PERMISSIONS}")
        elif (source, there) in in_use:
            notes.append(f"{names}: not checked, because another run temporarily allows these requests")
        else:
            decisive = temporary_intentions.find_deciding_intention(entries, (source, there))
            allowed = decisive is not None and decisive.action == "allow"
            yield _create_spec(source.name, there.name, probe_service(there.name), "", allowed)


def _create_service_specs(
    context: Context, seen: MeshView, entries: Sequence[Manifest], notes: list[str]
) -> Iterator[ProbeSpec]:
    rules = [rule for rule in config_entries.intentions(entries) if _is_between_services(context, rule)]
    unknown = [dc.name for dc in context.federation.datacenters if dc.name not in seen.catalogs and rules]
    notes += [f"{name}: the catalog is unavailable, so intentions of its services are not checked" for name in unknown]
    for rule in rules:
        for source, there in _find_pairs(seen, rule.source, rule.destination):
            yield _create_spec(source, there, rule.destination, rule.source, rule.action == "allow")
    for source, destination in config_entries.find_permission_pairs(entries):
        if not _is_probe(context, destination) and _find_pairs(seen, source, destination):
            notes.append(f"{source} to {destination}: {PERMISSIONS}")


def _is_between_services(context: Context, rule: Intention) -> bool:
    return ANY not in (rule.source, rule.destination) and not _is_probe(context, rule.destination)


def _is_probe(context: Context, service: str) -> bool:
    return service in {probe_service(dc.name) for dc in context.federation.datacenters}


def _find_pairs(seen: MeshView, source: str, destination: str) -> list[tuple[str, str]]:
    """Return pairs of datacenters for an intention.

    The first datacenter of a pair has a sidecar of the source, and the second has a sidecar of the destination.
    """
    sources = [name for name, catalog in seen.catalogs.items() if source + SIDECAR_SUFFIX in catalog]
    destinations = [name for name, catalog in seen.catalogs.items() if destination + SIDECAR_SUFFIX in catalog]
    return [(here, there) for here in sources for there in destinations if here != there]


def _create_spec(source: str, there: str, service: str, identity: str, allowed: bool) -> ProbeSpec:  # noqa: FBT001
    target = {"service": service} | ({"as": identity} if identity else {})
    return ProbeSpec(
        f"{NAME_PREFIX} {identity or probe_service(source)}",
        kind=SERVICE,
        sources=(source,),
        destinations=(there,),
        target=target,
        expect=(REACHABLE if allowed else REFUSED,),
    )
