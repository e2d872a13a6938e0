"""Find the rules that the arguments of ``allow``, ``deny`` and ``intentions delete`` stand for.

A source is ``CLUSTER/NAMESPACE``, the generated name of such a namespace, a site, a service with a sidecar, or ``*``. A
destination can also be an exposed or exported Service, as ``[[CLUSTER/]NAMESPACE/]NAME``.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import SHARED_NAMESPACE, Exposure, Place
from meshkit.base.model.federation import Federation
from meshkit.mesh.consul.config_entries import ANY
from meshkit.mesh.consul.consul_names import SERVICE_NAME
from meshkit.mesh.federation.user_intentions import validate_service_name
from meshkit.services.access.access_reader import Access
from meshkit.services.expose import exposed_sites
from meshkit.services.expose.access_rules import find_place
from meshkit.services.expose.desired_exposures import LABEL
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.denials import Denial, get_site_caller

LIST_HINT = "list the callers and their Services: meshkit intentions"
EXAMPLE = "follow this example: meshkit deny aks/shop eks/shop/backend"


class Rule(NamedTuple):
    """What a pair of arguments means. ``*`` and a name can mean both a denial and an intention for sidecars."""

    source: str
    destination: str
    """The two names as the table of access shows them."""
    denial: Denial | None = None
    pair: tuple[str, str] | None = None
    """The source and the destination of an intention in Consul."""
    places: tuple[Place, Place] | None = None
    """The namespaces of that intention, if it is between proxies."""

    @property
    def is_mixed(self) -> bool:
        """Return whether the rule is between proxies and a sidecar, which never call each other."""
        return not self.denial and not self.places and "/" in self.source + self.destination

    def list_exposures(self, federation: Federation) -> list[Exposure]:
        """Return the exposures and exports to which the rule leads."""
        if self.places:
            return [each for each in federation.services if self.places[1] in each.servers]
        return [each for each in federation.services if self.denial and self.denial.service in (ANY, each.target)]


def check_spelling(*names: str) -> None:
    """Raise UsageError for an argument that can't name anything in any federation."""
    for name in names:
        if name != ANY and not all(map(SERVICE_NAME.fullmatch, re.split("[/.]", name))):
            hint = f"use letters, digits and hyphens, or '*' alone for all; {EXAMPLE}"
            raise UsageError(f"{name!r} is not a service name, and not CLUSTER/NAMESPACE[/SERVICE]", hint)


def resolve(access: Access, source: str, destination: str, sidecars: Collection[str]) -> Rule:
    """Return the rule for two arguments, or raise UsageError. ``sidecars`` are the services in Consul's catalog."""
    if rule := _resolve_for_site(access, source, destination, sidecars):
        return rule
    caller = _parse_place(access, source)
    if not caller:
        if "/" in destination:
            exposed_sites.explain_name(access.federation, source)
        validate_service_name(source)
    service = _find_service(access, destination) if caller or source == ANY else ""
    if service or (caller and destination == ANY):
        if caller and caller.namespace == SHARED_NAMESPACE:
            hint = "name a team's namespace, or '*' for all callers"
            raise UsageError(f"can't single out {caller}, because all exports use its proxies", hint)
        denial = Denial(str(caller or ANY), service or ANY)
        is_also_sidecar = not caller and destination in sidecars
        return Rule(*denial, denial, pair=(source, destination) if is_also_sidecar else None)
    if not caller and "/" in destination and _find_service(access, destination):
        hint = f"name the caller as CLUSTER/NAMESPACE; {EXAMPLE}"
        raise UsageError(f"a rule from {source} to {destination} would have no effect", hint)
    server = _parse_place(access, destination)
    if caller and server:
        return Rule(
            str(caller), str(server), pair=(get_identity(caller), get_identity(server)), places=(caller, server)
        )
    pair = (
        get_identity(caller) if caller else source,
        get_identity(server) if server else validate_service_name(destination),
    )
    return Rule(str(caller or source), str(server or destination), pair=pair)


def _resolve_for_site(access: Access, source: str, destination: str, sidecars: Collection[str]) -> Rule | None:
    """Return the denial of a site, which may have been removed since. Raise UsageError."""
    caller = get_site_caller(source)
    if not access.federation.find_site(source) and all(each.caller != caller for each in access.rules.denials):
        return None
    service = ANY if destination == ANY else _find_service(access, destination)
    if service:
        return Rule(source, service, Denial(caller, service))
    if source in sidecars:
        return None
    raise UsageError(f"{destination}: {describe_unknown_service(access, destination)}", LIST_HINT)


def _parse_place(access: Access, text: str) -> Place | None:
    """Return the namespace that a text names, or None for a name without a slash. Raise UsageError."""
    federation = access.federation
    if "/" not in text:
        return find_place(federation, text)
    datacenter, _, namespace = text.partition("/")
    known = [dc.name for dc in federation.datacenters]
    if datacenter not in known:
        raise UsageError(f"{text}: {describe_unknown(datacenter, known, 'datacenter')}", LIST_HINT)
    if not LABEL.fullmatch(namespace):
        undo = next((each.undo for each in access.create_table() if each.source == text and each.undo), "")
        is_service = any(namespace in _list_names(each) for each in federation.services)
        hint = f"name the caller first, and then the Service; {EXAMPLE}" if is_service else EXAMPLE
        hint = f"remove the range instead: {undo}" if undo else hint
        raise UsageError(f"invalid namespace {text!r}: expected CLUSTER/NAMESPACE", hint)
    return Place(datacenter, namespace)


def _find_service(access: Access, text: str) -> str:
    """Return ``NAMESPACE/SERVICE``, or an empty string if the text may name something else. Raise UsageError."""
    datacenters = [dc.name for dc in access.federation.datacenters]
    first, _, rest = text.partition("/")
    if offered := [each.target for each in access.federation.exposures if each.offer and text in each.arguments]:
        if len(offered) > 1:
            raise UsageError(f"several exposures have the offer {text}", f"use one of: {', '.join(offered)}")
        return offered[0]
    has_datacenter = "/" in rest
    if has_datacenter and first not in datacenters:
        raise UsageError(f"{text}: {describe_unknown(first, datacenters, 'datacenter')}", LIST_HINT)
    name = rest if has_datacenter else text
    if "." in name:  # a DNS name, such as backend.shop.svc
        name = "/".join(reversed(name.split(".")[:2]))
    services = access.federation.services
    denied = {each.service for each in access.rules.denials} - {ANY}
    found = {each.target for each in services if each.target == name}
    found = found or {each.target for each in services if name in _list_names(each)}
    found = found or {each for each in denied if name in (each, each.partition("/")[2])}
    if len(found) > 1:
        raise UsageError(f"several Services have the name {name}", f"use one of: {', '.join(sorted(found))}")
    if not found and "/" in name and (has_datacenter or first not in datacenters):
        raise UsageError(f"{text}: {describe_unknown_service(access, name)}", LIST_HINT)
    return min(found, default="")


def describe_unknown_service(access: Access, name: str) -> str:
    """Return that no Service has a name, with a similar name if there is one."""
    known = sorted({each.target for each in access.federation.services})
    if not known:
        return "the federation has no exposed or exported Service"
    return describe_unknown(name, known, "exposed or exported Service")


def _list_names(exposure: Exposure) -> tuple[str, ...]:
    return exposure.full_name, exposure.hostname, exposure.name, exposure.target.partition("/")[2]
