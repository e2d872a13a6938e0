"""Read whether the Services of an exposure still exist, and whether they ask for session affinity."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value
from meshkit.base.model.exposure import Exposure, Place
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import namespaces


def has_affinity(services: Iterable[Manifest | None]) -> bool:
    """Return whether one of the Services has session affinity. The exposure then has it in all clusters."""
    return any(get_value(each, "spec.sessionAffinity") == "ClientIP" for each in services)


def read_affinity(context: Context, exposure: Exposure) -> bool:
    """Return whether the Service has session affinity in one of the serving clusters."""
    return has_affinity(_read(context, exposure).values())


def find_gone(context: Context, old: Exposure, new: Exposure, named: Collection[str]) -> list[str]:
    """Return those of the named datacenters that have served an exposure, but no longer have its Service."""
    missing = [name for name, found in _read(context, new).items() if found is None]
    gone = [each.datacenter for each in old.sources if not each.host and each.datacenter in {*missing} & {*named}]
    places = [Place(name, old.namespace) for name in gone]
    for place in namespaces.list_present(context, places):  # an absent namespace has its own warning
        command = f"meshkit expose delete {old.full_name} --from {place.datacenter}"
        hint = f"restore it, or remove it from mesh.yaml and run: {command}"
        context.observe(Note(f"warning: the exposed Service {old.service} does not exist; {hint}", str(place)))
    return gone


def _read(context: Context, exposure: Exposure) -> dict[str, Manifest | None]:
    ref = Ref("Service", exposure.service, exposure.namespace)
    return {each.datacenter: context.kube[each.datacenter].get(ref) for each in exposure.sources if not each.host}
