"""Derive the exposures of a release's headless Services. Their members get no drains and no gates."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import Exposure, Place, Source
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import rendered_objects
from meshkit.deploy.release import Expose, Release
from meshkit.deploy.target import Target
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import exposures, headless, members
from meshkit.services.expose.members import HeadlessService
from meshkit.services.expose.planning.services import is_headless
from meshkit.services.rollouts import entry_options, release_exposures
from meshkit.services.rollouts.mesh_link import MeshLink


def derive(link: MeshLink, release: Release, entry: Expose, targets: Mapping[str, Target]) -> Exposure | None:
    """Return the exposure during a rollout, or None unless the Service is headless. ``targets`` are by datacenter."""
    services = {name: rendered_objects.get_services(each.objects).get(entry.service) for name, each in targets.items()}
    serving = {name: each for name, each in services.items() if each}
    known = link.get_planned_federation()
    old = exposures.find_or_create(known, release.namespace, entry.service, entry.service)
    if not any(map(is_headless, serving.values())):
        is_elsewhere = old.headless and not serving and old.datacenters[0] not in targets
        return old if is_elsewhere and old.release == release.name else None
    release_exposures.require_owner(known, release, old, is_headless=True)
    if len({*serving, *old.datacenters}) > 1:
        raise UsageError(
            f"the headless Service {entry.service} is in several clusters, but a member's name leads to one pod",
            "give it another name in each cluster with the chart's values, and list each name under expose",
        )
    if entry.protocol not in (None, "tcp") or entry.overflow:
        text = f"the ports of the headless Service {entry.service} always pass as TCP"
        raise UsageError(text, "remove protocol and overflowOn from its entry")
    (datacenter, manifest), *_ = serving.items()
    service = HeadlessService.select(manifest, (e for e in targets[datacenter].objects if e["kind"] == "StatefulSet"))
    service.check(datacenter)
    new = replace(
        old,
        sources=(Source(datacenter),),
        ports=service.list_ports((), datacenter),
        allowed=tuple(entry.allowed or ()),
        release=release.name,
        headless=True,
    )
    new = entry_options.apply(replace(new, callers=_find_callers(link, entry, new, targets.keys())), entry)
    release_exposures.require_free_name(known, new)
    return headless.with_members(known.exposures, new, members.sort({*old.hostnames, *service.list_hostnames()}))


def _find_callers(link: MeshLink, entry: Expose, new: Exposure, deployed: Iterable[str]) -> tuple[Place, ...]:
    """Return the named namespaces, and the release's namespace in its other clusters."""
    context = link.context
    own = {Place(name, new.namespace) for name in deployed}
    left_out = {each for each in new.callers if each.namespace == new.namespace} - own
    named = {at for text in entry.to for at in exposures.parse_callers(context, text, new.namespace, link.find_tagged)}
    callers = (own | left_out | named) - {*new.servers}
    if not callers:
        hint = "deploy the release to several clusters, or name the callers, as in: to: [aks/shop]"
        raise UsageError(f"no namespace calls the headless Service {entry.service}", hint)
    exposures.check_places(context, replace(new, callers=tuple(callers)), named - own, callers - {*new.callers})
    return tuple(sorted(callers))


def widen(context: Context, wanted: Iterable[Exposure]) -> Context:
    """Return a context with these exposures. Earlier releases of the command may have taken their planned ports."""
    known = {each.name: each for each in context.federation.exposures}
    for each in wanted:
        known[each.name] = headless.with_members([*known.values()], each, each.hostnames)
    return exposures.with_exposures(context, known.values())


def describe_changes(context: Context, old: Exposure | None, new: Exposure) -> list[str]:
    """Return the changes of an exposure, with those of members that were scaled without a rollout."""
    lines = [] if old and replace(old, members=()) == replace(new, members=()) else [f"expose {new}"]
    if old and old.hostnames == new.hostnames:
        new = headless.refresh(context, new, context.federation.exposures)
    return [*lines, *headless.describe_changes(old, new)]


def settle(context: Context, exposure: Exposure, objects: Mapping[str, Sequence[Manifest]]) -> Exposure:
    """Return an exposure with the members after a rollout, or without its source if the release has no such Service."""
    datacenter = exposure.datacenters[0]
    if datacenter not in objects:
        return exposure
    if not is_headless(rendered_objects.get_services(objects[datacenter]).get(exposure.service)):
        return replace(exposure, sources=())
    return headless.refresh(context, exposure, context.federation.exposures)
