"""Compare the objects of one namespace's proxies with the desired state, and update them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Literal

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import get_name, get_value, parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.admitted_workloads import is_admitted_as
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import credentials, leftover_services, member_records, proxy_objects
from meshkit.services.expose.planning.objects import create_object, is_current, is_own, is_own_service
from meshkit.services.expose.planning.services import is_headless
from meshkit.services.expose.pod.proxy_names import CACHE, PROXY
from meshkit.services.expose.proxy_objects import EVICTION_POLICY, EVICTION_POLICY_SINCE

ObjectChange = tuple[Literal["create", "update", "delete"], Ref, Manifest]


def compare(context: Context, dc: Datacenter, place: Place) -> Iterator[ObjectChange]:
    """Yield the objects to change. Raise UsageError if an object of the user has one of the proxies' names.

    For a Service to delete, ``leftover_services`` decides whether it stays.
    """
    kube = context.kube[dc.name]
    services = _read_services(kube, place)
    cache = create_object("Secret", CACHE, place.namespace)  # its data belongs to the proxies
    objects = [cache, *proxy_objects.create_objects(context.federation, dc, place)]
    for each in _list_headless(context, place):
        objects += member_records.create(dc, place.namespace, each, services)
    wanted = {Ref(each["kind"], each["metadata"]["name"], place.namespace): each for each in objects}
    needed = {*wanted, Ref("Secret", PROXY, place.namespace)}
    found = _read_objects(kube, {*needed, *member_records.find_refs(dc, place.namespace, services)})
    found |= {Ref("Service", name, place.namespace): each for name, each in services.items()}
    _require_own(context, place, {ref: each for ref, each in found.items() if ref in needed})
    if not context.federation.is_shared(place):  # there, the imported Services belong to the controller
        yield from (("delete", ref, each) for ref, each in found.items() if ref not in needed and is_own(each))
    for ref, manifest in wanted.items():
        if ref.kind == "PodDisruptionBudget" and not _has_eviction_policy(kube, found.get(ref)):
            del manifest["spec"][EVICTION_POLICY]
        if ref in found and is_headless(found[ref]) != is_headless(manifest):
            yield "delete", ref, found.pop(ref)  # Kubernetes can't change that
        if ref not in found:
            yield "create", ref, manifest
            continue
        if ref.kind == "Deployment":
            settings = context.federation.get_proxy_settings(place)
            manifest["spec"]["replicas"] = proxy_objects.choose_replicas(settings, found[ref])
        updated = proxy_objects.PROGRAM.keep_stored_archive(manifest, found[ref])
        if not is_current(updated, found[ref]) and not is_admitted_as(kube, updated, found[ref]):
            yield "update", ref, updated


def describe(context: Context, place: Place) -> list[Change]:
    """Return the lines of a plan for the results of ``compare``."""
    return [
        leftover_services.plan_one(place, manifest).describe()
        if (action, ref.kind) == ("delete", "Service")
        else Change(action, f"{ref} in namespace {ref.namespace}", place.datacenter)
        for action, ref, manifest in compare(context, context.get_cluster(place.datacenter), place)
    ]


def _require_own(context: Context, place: Place, found: Mapping[Ref, Manifest]) -> None:
    for ref, manifest in found.items():
        if is_own_service(manifest) if ref.kind == "Service" else is_own(manifest):
            continue
        hint = "rename or delete it"
        for each in context.federation.exposures:
            if ref == Ref("Service", each.hostname, place.namespace) and place in each.callers:
                hint += f", or remove its exposure: meshkit expose delete {each.full_name} --to {place}"
        why = "you have replaced what meshkit created" if is_own(manifest) else "meshkit did not create it"
        raise UsageError(f"{ref} already exists, and {why}", hint, scope=str(place))


def _has_eviction_policy(kube: Kube, budget: Manifest | None) -> bool:
    """Return whether a cluster's budgets have the field for unready pods. Assume that an unknown version has it."""
    if get_value(budget, f"spec.{EVICTION_POLICY}"):
        return True
    return (parse_version(kube.version()) or EVICTION_POLICY_SINCE) >= EVICTION_POLICY_SINCE


def _read_services(kube: Kube, place: Place) -> dict[str, Manifest]:
    """Return all Services of a namespace by name."""
    return {get_name(each): each for each in kube.list("Service", place.namespace)}


def _read_objects(kube: Kube, refs: Iterable[Ref]) -> dict[Ref, Manifest]:
    """Return those of the objects that exist, except Services."""
    others = sorted((ref for ref in refs if ref.kind != "Service"), key=str)
    found = zip(others, call_each(kube.get, others, limit=4), strict=True)
    return {ref: each for ref, each in found if each}


def _list_headless(context: Context, place: Place) -> list[Exposure]:
    return [each for each in context.federation.exposures if each.headless and place in each.callers]


def _apply(context: Context, place: Place, changes: Iterable[ObjectChange]) -> None:
    kube = context.kube[place.datacenter]
    for action, ref, manifest in changes:
        if (action, ref.kind) == ("delete", "Service"):
            leftover_services.plan_one(place, manifest).apply(context)
        elif action == "delete":
            kube.delete(ref)
        else:
            kube.apply(manifest)


def install(context: Context, place: Place) -> str:
    """Write the objects that differ, and return the address of the proxies' Service."""
    dc = context.get_cluster(place.datacenter)
    kube = context.kube[place.datacenter]
    changes = list(compare(context, dc, place))
    credentials.write_secret(context, place)
    _apply(context, place, changes)
    if changes and _list_headless(context, place):  # only now do new members have their addresses
        _apply(context, place, compare(context, dc, place))
    address: str = get_value(kube.get(Ref("Service", PROXY, place.namespace)), "spec.clusterIP")
    return address
