"""Add sites to a federation's desired state, and remove them with their parts of exposures. Change no cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from meshkit.base.config.wording import describe_unknown
from meshkit.base.errors import UsageError
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import SITES_NAMESPACE, Clause, SiteEntry
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.expose import desired_exposures
from meshkit.services.expose.exposed_sites import NAME_RULE, OFFER

MAX_SITES = 200
"""A limit that keeps the sites' certificates below the size limit of the state's Secret."""


def find(federation: Federation, name: str) -> SiteEntry:
    """Return a site, or raise UsageError."""
    if found := federation.find_site(name):
        return found
    if not federation.sites:
        raise UsageError(f"federation {federation.name} has no sites", "list its exposures: meshkit expose list")
    known = [each.name for each in federation.sites]
    raise UsageError(f"{name}: {describe_unknown(name, known, 'site')}", "list the sites: meshkit site list")


def check(context: Context, name: str, hub: str) -> SiteEntry:
    """Return the existing site with this name and hub, or a new one without a key. Raise UsageError."""
    federation = context.federation
    if known := federation.find_site(name):
        if hub not in ("", known.hub):
            hint = f"remove the site, and then add it and its exposures again: meshkit site remove {name}"
            raise UsageError(f"site {name} connects to {known.hub}, and can't move to {hub}", hint)
        return known
    if not OFFER.fullmatch(name):
        raise UsageError(f"{name!r} can't be the name of a site", f"use {NAME_RULE}")
    if any(dc.name == name for dc in federation.datacenters):
        raise UsageError(f"a datacenter already has the name {name}", f"choose another name, such as {name}-site")
    if not hub:
        hint = f"name the datacenter that is nearest to it: meshkit site add {name} --via {federation.primary.name}"
        raise UsageError(f"expected the datacenter to which site {name} connects", hint)
    dc = find_datacenter(context, hub)
    if dc.namespace == SITES_NAMESPACE:
        raise UsageError(f"namespace {SITES_NAMESPACE} belongs to Consul", "use another datacenter", scope=hub)
    if len(federation.sites) >= MAX_SITES:
        raise UsageError(f"a federation can have at most {MAX_SITES} sites", "list the sites: meshkit site list")
    return SiteEntry(name, dc.name)


def with_sites(context: Context, entries: Iterable[SiteEntry]) -> Context:
    """Return a context in which these sites are new, or replace those with their names."""
    known = {each.name: each for each in (*context.federation.sites, *entries)}
    return replace(context, federation=replace(context.federation, sites=tuple(known[name] for name in sorted(known))))


def without(context: Context, names: Collection[str]) -> Context:
    """Return a context without these sites. An exposure ends with its last caller or server."""
    clauses = {clause for name in names for clause in (Clause("from", name), Clause("to", name))}
    smaller = desired_exposures.with_exposures(
        context, (each.without(clauses) for each in context.federation.exposures)
    )
    kept = tuple(each for each in context.federation.sites if each.name not in names)
    return replace(smaller, federation=replace(smaller.federation, sites=kept))


def apply_file(context: Context) -> Context:
    """Return a context with the sites of a mesh.yaml, and without those that an earlier file had in addition."""
    listed = context.federation.site_entries
    for each in listed:
        try:
            context = with_sites(context, [replace(check(context, each.name, each.hub), from_file=True)])
        except UsageError as error:
            error.add_note(f"this is about the entry {each.name!r} of sites in mesh.yaml")
            raise
    return without(
        context, [each.name for each in context.federation.sites if each.from_file and each.site not in listed]
    )


def list_removals(before: Federation, after: Federation) -> Iterator[Change]:
    """Yield a change for each site that a mesh.yaml removes."""
    for each in before.sites:
        if not after.find_site(each.name):
            yield Change("delete", f"site {each.name}", why="no longer in mesh.yaml; its file never works again")
