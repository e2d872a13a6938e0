"""List and change the settings of the proxies in a namespace."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from meshkit.api.results import NamespaceProxies
from meshkit.base.config import proxy_settings
from meshkit.base.errors import UsageError
from meshkit.base.model.exposure import DEFAULT, Place, ProxySettings
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.context import Context, find_datacenter
from meshkit.services.exports import reader
from meshkit.services.expose import exposures
from meshkit.services.expose.proxy_config import find_places

EXAMPLE = "meshkit expose proxies aks/shop --set cpuLimit=1"


def parse_place(context: Context, text: str) -> Place:
    """Parse ``CLUSTER/NAMESPACE``, or raise UsageError."""
    cluster, _, namespace = text.partition("/")
    if not exposures.LABEL.fullmatch(namespace):
        raise UsageError(f"invalid namespace {text!r}: expected CLUSTER/NAMESPACE", f"follow this example: {EXAMPLE}")
    return Place(find_datacenter(context, cluster).name, namespace)


def change(context: Context, places: Iterable[Place], texts: Sequence[str]) -> Context:
    """Return a context whose namespaces have these ``KEY=VALUE`` settings, or raise UsageError. Change nothing."""
    known = {each.place: each for each in context.federation.proxies}
    for place in places:
        known[place] = proxy_settings.update(context.federation.get_proxy_settings(place), texts)
    kept = tuple(known[place] for place in sorted(known) if proxy_settings.describe(known[place]))
    return replace(context, federation=replace(context.federation, proxies=kept))


def add_entries(context: Context, entries: Mapping[str, Sequence[str]]) -> Context:
    """Return a context with the ``proxies`` of a mesh.yaml. An entry replaces all settings of its namespace."""
    defaults = [f"{key}={DEFAULT}" for key in proxy_settings.SETTINGS]
    for text, settings in entries.items():
        try:
            context = change(context, [parse_place(context, text)], [*defaults, *settings])
        except UsageError as error:
            error.add_note(f"this is about the entry {text!r} of proxies in mesh.yaml")
            raise
    return context


def find_changed(before: Federation, after: Federation) -> list[Place]:
    """Return the namespaces with proxies that are new, or whose settings differ."""
    known = find_places(before.all_exposures)
    return [
        place
        for place in find_places(after.all_exposures)
        if place not in known or before.get_proxy_settings(place) != after.get_proxy_settings(place)
    ]


def list_settings(context: Context, namespaces: Sequence[str]) -> tuple[NamespaceProxies, ...]:
    """Return the settings of these namespaces, or of all that have proxies or settings."""
    federation = reader.add_exports(context).federation
    places = {parse_place(context, text) for text in namespaces}
    places = places or {*find_places(federation.all_exposures), *(each.place for each in federation.proxies)}

    def describe(settings: ProxySettings) -> NamespaceProxies:
        used = (each for each in federation.services if settings.place in (*each.servers, *each.callers))
        return NamespaceProxies(
            str(settings.place),
            tuple(exposures.get_label(federation, each) for each in used),
            proxy_settings.describe_applied(settings),
            proxy_settings.describe(settings),
        )

    return tuple(describe(federation.get_proxy_settings(place)) for place in sorted(places))
