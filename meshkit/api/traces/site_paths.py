"""Find the paths of a trace from a site, or to ``SITE/OFFER``. Their proxies are in the namespace of the site's hub."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import SiteEntry
from meshkit.diagnosis.trace.exposed.collect import exposed_ports
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedName, ExposedPath, Origin, parse_host
from meshkit.diagnosis.trace.trace_arguments import Arguments
from meshkit.mesh.federation.context import Context
from meshkit.services.sites import desired_sites


def find(context: Context, arguments: Arguments) -> list[ExposedPath]:
    """Return a path for each named port, or none if the arguments name no site. Raise UsageError."""
    federation = context.federation
    destination = arguments.destination.exposed
    if isinstance(destination, UsageError):
        return []
    has_caller = arguments.may_name_site and federation.sites
    caller = desired_sites.find(federation, arguments.source.text) if has_caller else None
    server = federation.find_site(destination.place.datacenter)
    if not caller and not server:
        return []
    source = Origin(caller.site.place) if caller else arguments.get_exposed()[0]
    paths = exposed_ports.find_paths(context, source, _locate(context, server, destination) if server else destination)
    if not caller:
        return paths
    exposure = paths[0].exposure
    if caller.site not in exposure.calling_sites:
        command = f"meshkit expose create {' '.join(exposure.arguments)} --as {exposure.hostname} --to {caller.name}"
        hint = "expose its Service with meshkit expose" if exposure.is_shared else f"expose it: {command}"
        raise UsageError(f"{exposure.hostname} is not exposed to site {caller.name}", hint)
    return [replace(each, site=caller.name) for each in paths]


def _locate(context: Context, server: SiteEntry, destination: ExposedName) -> ExposedName:
    """Return the name of an offer's exposure in its hub. The name that callers use takes precedence."""
    name = destination.host.name
    served = [each for each in context.federation.exposures if server.site in each.serving_sites]
    found = [each for each in served if each.hostname == name] or [each for each in served if each.offer == name]
    if not found or destination.place.namespace:
        text = f"site {server.name} serves no exposure {destination.host.text}"
        raise UsageError(text, "name it as SITE/OFFER. List the sites and their offers: meshkit site list")
    return replace(destination, place=server.site.place, host=parse_host(found[0].hostname))
