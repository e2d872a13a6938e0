"""Check the sites in a request to expose: callers by their names, and servers as ``SITE/OFFER``. Read no cluster."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace

from meshkit.base.config.wording import find_closest
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import SITES_NAMESPACE, ExposeRequest, Exposure, Place, Site, Source
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import served_services

SERVICE_PREFIX = "meshkit-offer-"
MAX_NAME = 63 - len(SERVICE_PREFIX)
OFFER = re.compile(rf"[a-z]([-a-z0-9]{{0,{MAX_NAME - 2}}}[a-z0-9])?")
NAME_RULE = f"up to {MAX_NAME} lowercase letters, digits and dashes, with a letter at the start"
EXAMPLE = "meshkit expose warehouse/printer --to eks/shop"


def split_sites(federation: Federation, texts: Iterable[str]) -> tuple[tuple[Site, ...], list[str]]:
    """Return the sites among the texts, and all other texts."""
    found = {text: federation.find_site(text) for text in texts}
    return tuple(each.site for each in found.values() if each), [text for text, each in found.items() if not each]


def parse_offers(federation: Federation, texts: Sequence[str]) -> tuple[tuple[Site, ...], str]:
    """Return the sites and the offer of ``SITE/OFFER`` arguments, or nothing if no argument names a site."""
    sites, others = split_sites(federation, (text.partition("/")[0] for text in texts))
    if not sites:
        for text in (each for each in texts if each.count("/") == 1):
            explain_name(federation, text.partition("/")[0])
        return (), ""
    offers = {text.partition("/")[2] for text in texts}
    if others:
        raise UsageError(
            "either sites or clusters can serve an exposure, but not both", "expose each with its own name"
        )
    if not all(map(OFFER.fullmatch, offers)):
        text = f"expected SITE/OFFER, where the offer has {NAME_RULE}"
        raise UsageError(text, "list the sites and their offers: meshkit site list")
    if len(offers) > 1:
        raise UsageError("the sites' offers differ in their names", "expose each one with its own command")
    return sites, offers.pop()


def explain_name(federation: Federation, name: str) -> None:
    """Raise UsageError if a word that should name a datacenter is a site's name, or resembles only such a name."""
    datacenters = [dc.name for dc in federation.datacenters]
    if federation.find_site(name):
        raise UsageError(f"the site {name} has no namespaces", f"name only the site: --to {name}")
    near = find_closest(name, (each.name for each in federation.sites))
    if near and name not in datacenters and not find_closest(name, datacenters):
        raise UsageError(f"federation {federation.name} has no site {name}", f"use {' or '.join(near)}")


def refuse_own_namespace(places: Iterable[Place]) -> None:
    """Raise UsageError if one of the user's namespaces is that of the sites."""
    if any(each.namespace == SITES_NAMESPACE for each in places):
        text = f"expected a site, or a namespace of your own instead of {SITES_NAMESPACE}"
        raise UsageError(text, f"name the caller's namespace, as in: {EXAMPLE}")


def get_service(hostname: str) -> str:
    """Return the name of the Service that leads to the junction. Raise UsageError if it would be too long."""
    if len(hostname) > MAX_NAME:
        raise UsageError(f"{hostname!r} can't be the name of a site's exposure", f"use --as with {NAME_RULE}")
    return SERVICE_PREFIX + hostname


def check(old: Exposure, named: Exposure, request: ExposeRequest) -> None:
    """Raise UsageError if a request can't extend an exposure with its sites."""
    if old.offer not in ("", named.offer):
        hint = f"choose another name: --as {named.serving_sites[0].name}-{named.offer}"
        raise UsageError(f"the name {old.hostname} already belongs to {old.arguments[0]}", hint)
    if named.offer and request.host:
        raise UsageError("only a site's owner can name its addresses", "remove --host, and use --offer on the site")
    if request.take_over and (named.offer or named.calling_sites):
        raise UsageError("--take-over doesn't apply to sites", "add the sites with a command without --take-over")


def check_members(exposure: Exposure) -> None:
    """Raise UsageError if sites would call a headless Service."""
    if exposure.headless and exposure.calling_sites:
        raise UsageError(
            f"sites can't call the headless Service {exposure.service}, because they can't resolve its members' names",
            "expose a Service with a cluster IP for the same pods",
        )


def add_port(context: Context, old: Exposure, new: Exposure, request: ExposeRequest) -> Exposure:
    """Return an exposure of an offer with its one port, or raise UsageError."""
    if len({*request.ports} or old.ports) != 1:
        text = f"expected one port at which callers reach {new.arguments[0]}"
        raise UsageError(text, "name the port, such as --port 9100")
    external = Source(new.datacenters[0], host=new.offer)  # like a host, an offer has no Service with its ports
    ports = served_services.read_ports(context, replace(old, sources=()), [external], request)
    return replace(new, ports=served_services.assign_proxy_ports(context.federation.exposures, old, ports, new))
