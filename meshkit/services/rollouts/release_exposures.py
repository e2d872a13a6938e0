"""Derive the exposures of a release from its charts' Services. Change nothing."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import EVERYONE, Exposure, Place, Source
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import rendered_objects, routed_services
from meshkit.deploy.release import Expose, Release
from meshkit.deploy.routed_services import SUFFIX
from meshkit.deploy.target import Target
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import exposures, proxy_ports, served_services
from meshkit.services.rollouts import caller_limits, chart_ports, entry_options
from meshkit.services.rollouts.mesh_link import MeshLink


def find_own(context: Context, namespace: str, name: str, *, headless: bool = False) -> dict[str, Exposure]:
    """Return the exposures of a release's routed or headless Services by name."""
    return {
        each.name: each
        for each in context.federation.exposures
        if (each.namespace, each.release, each.headless) == (namespace, name, headless)
    }


def derive(link: MeshLink, release: Release, entry: Expose, targets: Mapping[str, Target]) -> Exposure:
    """Return the exposure after a complete rollout, without the proxies' ports. ``targets`` are by datacenter."""
    context = link.context
    namespace = release.namespace
    known = link.get_planned_federation()
    old = _find_previous(known, release, exposures.check_name(entry.service))
    sources = tuple(map(Source, sorted({*old.datacenters, *targets})))
    servers = {Place(each.datacenter, namespace) for each in sources}
    named = {
        place for text in entry.to for place in exposures.parse_callers(context, text, namespace, link.find_tagged)
    }
    new = replace(
        old,
        sources=sources,
        callers=tuple(sorted(named | servers)),
        ports=chart_ports.read(entry, old, targets.values()),
        allowed=(EVERYONE,) if entry.allowed is None else tuple(entry.allowed),
        release=release.name,
        affinity=_has_affinity(entry, old, targets),
    )
    new = entry_options.apply(new, entry)
    require_free_name(known, new)
    callers = named - servers - {*old.callers}
    in_consul = {each for each in servers if namespace == context.get_cluster(each.datacenter).namespace}
    exposures.check_places(context, new, callers | in_consul, callers)
    caller_limits.check(context, entry, old, targets)
    return new


def _has_affinity(entry: Expose, old: Exposure, targets: Mapping[str, Target]) -> bool:
    """Return whether the chart's Service has session affinity. Clusters that the rollout omits may still need it."""
    services = (rendered_objects.get_services(each.objects).get(entry.service) for each in targets.values())
    return served_services.has_affinity(services) or (old.affinity and not targets.keys() >= {*old.datacenters})


def widen(context: Context, wanted: Iterable[Exposure]) -> Context:
    """Return a context whose exposures serve both the old and the new release."""
    known = {each.name: each for each in context.federation.exposures}
    for new in wanted:
        old = known.get(new.name, replace(new, ports=()))
        known[new.name] = replace(
            new,
            callers=tuple(sorted({*old.callers, *new.callers})),
            ports=proxy_ports.assign([*known.values()], old, chart_ports.combine(old, new), new),
        )
    return exposures.with_exposures(context, known.values())


def narrow(exposure: Exposure, objects: Mapping[str, Sequence[Manifest]]) -> Exposure:
    """Return an exposure without the datacenters and ports that the installed objects, by datacenter, don't use."""
    routes = {name: routed_services.find_routes(each).get(exposure.hostname, {}) for name, each in objects.items()}
    gone = [name for name in routes if not routes[name]]
    direct = [
        Place(name, exposure.namespace)
        for name in gone
        if exposure.hostname in rendered_objects.get_services(objects[name])
    ]
    has_unknown_routes = bool(set(exposure.datacenters) - routes.keys())
    used = [
        port for port in exposure.ports if has_unknown_routes or any(str(port.port) in each for each in routes.values())
    ]
    return replace(exposures.without(exposure, gone, direct), ports=tuple(used))


def _find_previous(known: Federation, release: Release, name: str) -> Exposure:
    """Return the exposure of a release's Service, which is empty at first. Refuse one that has another owner."""
    old = exposures.find_or_create(known, release.namespace, name, name + SUFFIX)
    require_owner(known, release, old, is_headless=False)
    return old


def require_owner(known: Federation, release: Release, old: Exposure, *, is_headless: bool) -> None:
    """Refuse an exposure that has another owner, or whose Service changes between headless and routed."""
    name = old.hostname
    if old.sources and old.release == release.name and old.headless != is_headless:
        hint = "deploy the release once without its entry in expose"
        raise UsageError(f"the exposed Service {name} can't gain or lose its cluster IP", hint)
    if old.sources and old.release != release.name:
        owner = f"release {old.release}" if old.release else "meshkit expose"
        hint = "give the Service another name" + (
            "" if old.release else f", or remove that exposure: meshkit expose delete {exposures.get_label(known, old)}"
        )
        raise UsageError(f"{owner} already exposes the name {name} from namespace {old.namespace}", hint)


def require_free_name(known: Federation, new: Exposure) -> None:
    """Refuse a name that an exposure from another namespace has in one of the serving or calling namespaces."""
    for other in known.exposures:
        if other.name != new.name and other.hostname == new.hostname and (both := {*other.callers} & {*new.callers}):
            owner = f"release {other.release}" if other.release else "meshkit expose"
            raise UsageError(
                f"{owner} already exposes the name {new.hostname} from namespace {other.namespace} to {min(both)}",
                "give one Service another name, or remove that namespace from the callers of one",
            )
