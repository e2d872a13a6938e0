"""Derive the exposures of headless Services from their members. Change nothing in the clusters."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.exposure import ExposeRequest, Exposure, Member
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import members, proxy_ports
from meshkit.services.expose.members import HeadlessService
from meshkit.services.expose.planning.objects import is_own_service
from meshkit.services.expose.planning.services import MAX_MEMBERS
from meshkit.services.expose.service_ports import MAX_PORT


def find_service(context: Context, old: Exposure, new: Exposure, named: Iterable[str]) -> HeadlessService | None:
    """Return the headless Service in one of the ``named`` datacenters. Raise UsageError if it can't be exposed."""
    hosts = {each.datacenter for each in new.sources if each.host}
    services = {name: members.read(context.kube[name], new.namespace, new.service) for name in {*named} - hosts}
    found = [each for each in services.values() if each and not is_own_service(each.service)]
    if (found or old.headless) and len(new.sources) > 1:
        raise UsageError(
            f"only one cluster can serve the headless Service {new.service}, because a member's name leads to one pod",
            hint=f"give the Service another name in each cluster, such as {new.service}-{new.datacenters[-1]}",
        )
    if old.sources and old.headless != bool(found):
        place = new.servers[0]
        exists = context.kube[place.datacenter].get(Ref("Service", new.service, place.namespace))
        was = members.describe_change(old) if exists else "no longer exists"
        hint = f"restore the Service, or delete its exposure first: meshkit expose delete {old.full_name}"
        raise UsageError(f"Service {new.service} {was}", hint, scope=str(place))
    return found[0] if found else None


def apply(
    context: Context, service: HeadlessService, new: Exposure, request: ExposeRequest, *, keeps_absent: bool
) -> Exposure:
    """Return an exposure with the Service's ports and members, or raise UsageError."""
    scope = str(new.servers[0])
    if new.jwt or request.overflow or {each.rpartition("=")[2].lower() for each in request.protocols} - {"tcp"}:
        text = f"the ports of the headless Service {new.service} always pass as TCP"
        raise UsageError(text, "remove --protocol, --overflow-on and the options for JWTs")
    if not all(0 < number <= MAX_PORT for number in request.ports):
        raise UsageError("--port is out of range", hint=f"use a port from 1 to {MAX_PORT}")
    service.check(scope)
    ports = service.list_ports(request.ports or [port.port for port in new.ports], scope)
    hostnames = service.update(new.hostnames) if keeps_absent else service.list_hostnames()
    return with_members(context.federation.exposures, replace(new, headless=True, ports=ports), hostnames)


def with_members(known: Sequence[Exposure], exposure: Exposure, hostnames: Sequence[str]) -> Exposure:
    """Return an exposure with these members and their ports in the proxies. Raise UsageError for too many."""
    if len(hostnames) > MAX_MEMBERS:
        raise UsageError(
            f"Service {exposure.service} has more than {MAX_MEMBERS} members",
            hint="split it into several Services, or expose a Service with a cluster IP for the same pods",
            scope=str(exposure.servers[0]),
        )
    return proxy_ports.assign_to_members(known, replace(exposure, members=tuple(map(Member, hostnames))))


def refresh(context: Context, exposure: Exposure, known: Sequence[Exposure]) -> Exposure:
    """Return an exposure with its current members. If that fails, report it and keep the stored ones."""
    place = exposure.servers[0]
    try:
        service = members.read(context.kube[place.datacenter], place.namespace, exposure.service)
        return with_members(known, exposure, service.update(exposure.hostnames)) if service else exposure
    except MeshkitError as error:
        context.observe(Note(f"keeps the members of {exposure.hostname}: {error.text}", str(place)))
        return exposure


def refresh_all(context: Context) -> list[Exposure]:
    """Return all exposures with their current members."""
    found = list(context.federation.exposures)
    for number, each in enumerate(found):
        if each.headless:  # a port that this run frees is not used again at once
            found[number] = refresh(context, each, [*found, *context.federation.exposures])
    return found


def describe_changes(old: Exposure | None, new: Exposure) -> Iterator[str]:
    """Yield a line for the added and for the removed members."""
    before = old.hostnames if old else ()
    if added := [name for name in new.hostnames if name not in before]:
        yield f"add members of {new.hostname}: {members.describe(added)}"
    if removed := [name for name in before if name not in new.hostnames]:
        yield f"remove members of {new.hostname}: {members.describe(removed)}"
