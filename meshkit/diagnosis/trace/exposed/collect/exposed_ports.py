"""Find the exposed ports that the arguments of a trace name."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Exposure, Place, split_all
from meshkit.base.model.federation import Federation
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.engine.hops import ServicePath
from meshkit.diagnosis.trace.engine.trace_result import PathService
from meshkit.diagnosis.trace.exposed.collect import export_paths
from meshkit.diagnosis.trace.exposed.collect.export_paths import ExportName
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedName, ExposedPath, Origin
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import READ_END_S
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.expose import headless_members

MAX_MEMBERS = 16
"""The most members that one trace calls."""


def is_exposure(federation: Federation, source: Origin, destination: ExposedName) -> bool:
    """Return whether the destination is an exposed or imported Service, other than the source cluster's own Service."""
    origin = source.place
    there = destination.place
    name = destination.host.name
    if destination.host.is_full or origin.datacenter not in {dc.name for dc in federation.datacenters}:
        return False
    for each in federation.exposures:
        is_caller = _find_caller(each, origin) in each.callers
        places = [*each.callers] if each.has_name(name) else []
        if (each.has_name(name) or name == each.service) and (is_caller or there.datacenter != origin.datacenter):
            places += each.servers
        if any(place.datacenter == there.datacenter and there.namespace in ("", place.namespace) for place in places):
            return True
    return False


def may_be_export(federation: Federation, source: Origin, destination: ExposedName) -> bool:
    """Return whether the destination may be an exported Service, other than the source cluster's own Service."""
    here = source.place.datacenter
    there = destination.place.datacenter
    if not {here, there} <= {dc.name for dc in federation.datacenters}:
        return False
    return bool(federation.service_exports and (here != there or destination.host.is_full))


def find_exported(context: Context, source: Origin, destination: ExposedName) -> list[ExposedPath]:
    """Return the paths to all ports of an exported Service. An exposure with the same name takes precedence."""
    origin = _check_place(context, source.place)
    if is_exposure(context.federation, source, destination) and not context.federation.is_shared(origin):
        return []
    wanted = ExportName.create(destination)
    paths = export_paths.find_paths(context, origin, wanted, source.workload)
    if not paths and destination.host.is_full:
        if unexported := export_paths.find_unexported(context, wanted.namespace, wanted.name):
            raise UsageError(unexported.text, unexported.hint)
        hint = "correct the name, or create a ServiceExport next to the Service. List all: meshkit expose list"
        if not context.federation.service_exports:
            hint = "turn on ServiceExports: meshkit federate --service-exports"
        if similar := export_paths.find_similar(context, wanted.namespace, wanted.name):
            hint = _suggest(origin, similar)
        raise UsageError(f"no cluster exports {wanted.namespace}/{wanted.name}", hint)
    if (count := len({each.exposure.member for each in paths})) > MAX_MEMBERS:
        hint = f"name one member: meshkit trace {source} {paths[0].home}/{paths[0].address}"
        raise UsageError(f"{wanted.name} has {count} members", hint)
    return paths


def find_paths(context: Context, source: Origin, destination: ExposedName) -> list[ExposedPath]:
    """Return a path for each named port, or raise UsageError."""
    paths = find_exported(context, source, destination) or _find_exposed(context, source, destination)
    named = [each for each in paths if not destination.port or each.port.port == int(destination.port)]
    if not named:
        export_paths.explain_port(context, paths, int(destination.port))
        ports = ", ".join(map(str, sorted({each.port.port for each in paths})))
        hint = f"use one of {ports}, or trace all ports: meshkit trace {source} {destination}"
        raise UsageError(f"port {destination.port} of {destination.host.text} is not exposed", hint)
    return [each for each in named if each.is_exposed] or named[:1]


def find_imported(federation: Federation, service: PathService) -> list[ExposedPath]:
    """Return the paths from an imported Service to each port in all serving places, and to all members."""
    datacenter = next((dc.name for dc in federation.datacenters if dc.context == service.context), "")
    caller = Place(datacenter, service.namespace)
    paths = []
    for part in split_all(federation.exposures):
        is_named = service.name in (part.hostname, part.import_name) and service.member in ("", part.member)
        if is_named and caller in part.callers:
            paths += [
                ExposedPath(exposure=part, port=port, origin=caller, caller=caller, server=server)
                for port in part.ports
                for server in part.servers
            ]
    return paths


def _check_place(context: Context, place: Place) -> Place:
    """Return the place, or raise UsageError if the federation lacks its datacenter."""
    find_datacenter(context, place.datacenter)
    return place


def _find_exposed(context: Context, source: Origin, destination: ExposedName) -> list[ExposedPath]:
    origin = source.place
    found = _find_exposures(context, origin, _check_place(context, destination.place), destination.host.name)
    paths = []
    for exposure, server in found:
        for part in _choose_members(exposure, destination.host.member, source, server):
            caller = _find_caller(part, origin)
            paths += [
                ExposedPath(part, port, origin=origin, caller=caller, server=server, workload=source.workload)
                for port in part.ports
            ]
    return paths


def _choose_members(exposure: Exposure, member: str, source: Origin, server: Place) -> Sequence[Exposure]:
    """Return the named member of a headless Service, or all of them. Raise UsageError."""
    parts = [each for each in exposure.split() if member in ("", each.member)]
    if member and not exposure.headless:
        hint = f"leave out the member: meshkit trace {source} {server}/{exposure.hostname}"
        raise UsageError(f"{exposure.hostname} is not headless", hint)
    if not parts:
        known = headless_members.describe(exposure.hostnames) or "none"
        text = f"{exposure.hostname} has no exposed member {member}".rstrip()
        hint = "correct the name, or add the Service's current members: meshkit federate"
        raise UsageError(f"{text}; its members are: {known}", hint)
    if len(parts) > MAX_MEMBERS:
        hint = f"name one member: meshkit trace {source} {server}/{parts[0].dns_name}"
        raise UsageError(f"{exposure.hostname} has {len(parts)} members", hint)
    return parts


def is_import(context: Context, ends: ServicePath) -> bool:
    """Return whether two-part arguments name a caller and its exposure, and not two services in Consul."""
    here = ends.source.datacenter
    namespace = ends.source.service
    there = ends.destination.datacenter
    name = ends.destination.service
    named = (each for each in context.federation.exposures if each.has_name(name))
    if not any(_find_caller(each, Place(here, namespace)) in each.callers for each in named):
        return False
    names = {here, find_datacenter(context, there).name}
    found, _ = call_all({dc: partial(lambda dc: context.consul(dc).services(dc), dc) for dc in names}, READ_END_S)
    return not (namespace in found.get(here, ()) and name in found.get(there, [name]))


def _find_exposures(context: Context, origin: Place, there: Place, name: str) -> list[tuple[Exposure, Place]]:
    """Return the exposures with this name or Service. An imported Service stands for all serving datacenters."""
    named = [each for each in context.federation.exposures if each.has_name(name) or name == each.service]
    called = [each for each in named if each.hostname == name and _find_caller(each, origin) in each.callers]
    if called and not there.namespace:  # in the origin, the name stands for its own import
        named = [each for each in named if each in called or each.hostname != name]

    def is_named(place: Place) -> bool:
        return place.datacenter == there.datacenter and there.namespace in ("", place.namespace)

    served = [(each, place) for each in named for place in each.servers if is_named(place)]
    exact = [pair for pair in served if pair[0].has_name(name) and _find_caller(pair[0], origin) in pair[0].callers]
    imported = (each for each in named if each.has_name(name) and is_named(_find_caller(each, origin)))
    if found := exact or served or [(each, place) for each in imported for place in each.servers]:
        choices = {each.name: f"{place}/{name}" for each, place in found if each.hostname == name}
        if len(choices) > 1:
            raise UsageError(f"several exposures have the name {name}", f"use one of: {', '.join(choices.values())}")
        return found
    if named:
        hint = f"name a namespace that serves it: meshkit trace {origin} {named[0].servers[0]}/{named[0].hostname}"
    elif part := next((each for each in split_all(context.federation.exposures) if each.member == name), None):
        hint = f"add the Service to a member's name: meshkit trace {origin} {part.servers[0]}/{part.dns_name}"
    elif similar := export_paths.find_similar(context, there.namespace, name):
        hint = _suggest(origin, similar)
    elif there.namespace:
        hint = f"correct the name, or expose the Service: meshkit expose create {there}/{name} --to {origin}"
    else:
        hint = "list the exposures: meshkit expose list"
    raise UsageError(f"{name} is not exposed from {str(there).rstrip('/')}", hint)


def _suggest(origin: Place, similar: Exposure) -> str:
    return f"correct the name: meshkit trace {origin} {similar.sources[0].datacenter}/{similar.full_name}"


def _find_caller(exposure: Exposure, origin: Place) -> Place:
    """Return the namespace whose imported Service the origin may use, or else the origin."""
    if origin in exposure.callers or origin.namespace not in exposure.allowed:
        return origin
    return next((each for each in exposure.callers if each.datacenter == origin.datacenter), origin)
