"""Find the exposed ports that the arguments of a trace name."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Exposure, Place, split_all
from meshkit.base.model.federation import Federation
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.exposed.collect import exports
from meshkit.diagnosis.trace.exposed.collect.exports import FULL_NAME, LABEL, ZONES, ExportName
from meshkit.diagnosis.trace.exposed.evidence import ExposedPath
from meshkit.diagnosis.trace.mesh.collect.gather import READ_END_S
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.expose import members

SOURCE = re.compile(rf"([^/]+)/({LABEL})(?:/([a-z0-9][-a-z0-9.]{{0,252}}))?")
DOMAIN = r"(?:\.\2\.svc(?:\.cluster\.local)?)?"
"""The end of a full name, with the destination's namespace."""

HOST = rf"(?:{LABEL}\.)?{LABEL}|(?:(?:{LABEL}\.){{2}}){{1,2}}svc\.(?:{ZONES})"
DESTINATION = re.compile(rf"([^/]+)/(?:({LABEL})/)?({HOST}){DOMAIN}(?::([0-9]{{1,5}}))?")
MAX_MEMBERS = 16
"""The most members that one trace calls."""


def has_kubernetes_form(source: str, destination: str) -> bool:
    """Return whether an argument has a third part or a port, so that it can't name a Consul service."""
    return source.count("/") > 1 or destination.count("/") > 1 or ":" in destination.partition("/")[2]


def is_exposure(federation: Federation, source: str, destination: str) -> bool:
    """Return whether the destination is an exposed or imported Service, other than the source cluster's own Service."""
    here = SOURCE.fullmatch(source)
    there = DESTINATION.fullmatch(destination)
    if not here or not there or here[1] not in {dc.name for dc in federation.datacenters}:
        return False
    origin = Place(here[1], here[2])
    (datacenter, namespace, name, _) = there.groups("")
    if FULL_NAME.fullmatch(name):
        return False
    name = name.rpartition(".")[2]
    for each in federation.exposures:
        is_caller = _find_caller(each, origin) in each.callers
        places = [*each.callers] if each.has_name(name) else []
        if (each.has_name(name) or name == each.service) and (is_caller or datacenter != origin.datacenter):
            places += each.servers
        if any(place.datacenter == datacenter and namespace in ("", place.namespace) for place in places):
            return True
    return False


def may_be_export(federation: Federation, source: str, destination: str) -> bool:
    """Return whether the destination may be an exported Service, other than the source cluster's own Service."""
    here = SOURCE.fullmatch(source)
    there = DESTINATION.fullmatch(destination)
    if not here or not there or not {here[1], there[1]} <= {dc.name for dc in federation.datacenters}:
        return False
    return bool(federation.service_exports and (here[1] != there[1] or FULL_NAME.fullmatch(there[3])))


def find_exported(context: Context, source: str, destination: str) -> list[ExposedPath]:
    """Return the paths to all ports of an exported Service. An exposure with the same name takes precedence."""
    (here, origin_namespace, workload), (there, namespace, name, _) = parse_arguments(source, destination)
    origin = Place(find_datacenter(context, here).name, origin_namespace)
    if is_exposure(context.federation, source, destination) and not context.federation.is_shared(origin):
        return []
    wanted = ExportName.parse(there, namespace, name)
    paths = exports.find_paths(context, origin, wanted, workload)
    if not paths and FULL_NAME.fullmatch(name):
        hint = "correct the name, or create a ServiceExport next to the Service. List all: meshkit expose list"
        if not context.federation.service_exports:
            hint = "turn on ServiceExports: meshkit federate --service-exports"
        raise UsageError(f"no cluster exports {wanted.namespace}/{wanted.name}", hint)
    if (count := len({each.exposure.member for each in paths})) > MAX_MEMBERS:
        hint = f"name one member: meshkit trace {source} {paths[0].home}/{paths[0].address}"
        raise UsageError(f"{wanted.name} has {count} members", hint)
    return paths


def parse_arguments(source: str, destination: str) -> tuple[Sequence[str], Sequence[str]]:
    """Return the parts of both arguments, or raise UsageError. Missing parts are empty."""
    hint = "follow this example: meshkit trace aks/shop eks/shop/backend:8080"
    expected = "expected DATACENTER/SERVICE or CLUSTER/NAMESPACE"
    if not (here := SOURCE.fullmatch(source)):
        raise UsageError(f"invalid source {source!r}: {expected}[/WORKLOAD]", hint)
    if not (there := DESTINATION.fullmatch(destination)):
        raise UsageError(f"invalid destination {destination!r}: {expected}/NAME[:PORT]", hint)
    return here.groups(""), there.groups("")


def find_paths(context: Context, source: str, destination: str) -> list[ExposedPath]:
    """Return a path for each named port, or nothing if the arguments name Consul services. Raise UsageError."""
    if not has_kubernetes_form(source, destination) and not _is_import(context, source, destination):
        return []
    paths = find_exported(context, source, destination) or _find_exposed(context, source, destination)
    _, (_, _, name, number) = parse_arguments(source, destination)
    named = [each for each in paths if not number or each.port.port == int(number)]
    if not named:
        ports = ", ".join(map(str, sorted({each.port.port for each in paths})))
        hint = f"use one of {ports}, or trace all ports: meshkit trace {source} {destination.rpartition(':')[0]}"
        raise UsageError(f"port {number} of {name} is not exposed", hint)
    return [each for each in named if each.is_exposed] or named[:1]


def _find_exposed(context: Context, source: str, destination: str) -> list[ExposedPath]:
    (here, origin_namespace, workload), (there, namespace, name, _) = parse_arguments(source, destination)
    member, _, name = name.rpartition(".")
    origin = Place(find_datacenter(context, here).name, origin_namespace)
    found = _find_exposures(context, origin, Place(find_datacenter(context, there).name, namespace), name)
    paths = []
    for exposure, server in found:
        for part in _choose_members(exposure, member, source, server):
            caller = _find_caller(part, origin)
            paths += [
                ExposedPath(exposure=part, port=port, origin=origin, caller=caller, server=server, workload=workload)
                for port in part.ports
            ]
    return paths


def _choose_members(exposure: Exposure, member: str, source: str, server: Place) -> Sequence[Exposure]:
    """Return the named member of a headless Service, or all of them. Raise UsageError."""
    parts = [each for each in exposure.split() if member in ("", each.member)]
    if member and not exposure.headless:
        hint = f"leave out the member: meshkit trace {source} {server}/{exposure.hostname}"
        raise UsageError(f"{exposure.hostname} is not headless", hint)
    if not parts:
        known = members.describe(exposure.hostnames) or "none"
        text = f"{exposure.hostname} has no exposed member {member}".rstrip()
        hint = "correct the name, or add the Service's current members: meshkit federate"
        raise UsageError(f"{text}; its members are: {known}", hint)
    if len(parts) > MAX_MEMBERS:
        hint = f"name one member: meshkit trace {source} {server}/{parts[0].dns_name}"
        raise UsageError(f"{exposure.hostname} has {len(parts)} members", hint)
    return parts


def _is_import(context: Context, source: str, destination: str) -> bool:
    """Return whether two-part arguments name a caller and its exposure, and not two services in Consul."""
    (here, namespace) = source.split("/")
    (there, name) = destination.split("/")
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
    elif there.namespace:
        hint = f"correct the name, or expose the Service: meshkit expose create {there}/{name} --to {origin}"
    else:
        hint = "list the exposures: meshkit expose list"
    raise UsageError(f"{name} is not exposed from {str(there).rstrip('/')}", hint)


def _find_caller(exposure: Exposure, origin: Place) -> Place:
    """Return the namespace whose imported Service the origin may use, or else the origin."""
    if origin in exposure.callers or origin.namespace not in exposure.allowed:
        return origin
    return next((each for each in exposure.callers if each.datacenter == origin.datacenter), origin)
