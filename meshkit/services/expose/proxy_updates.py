"""Compare the objects of one namespace's proxies with the desired state, and update them.

Plans and updates use the same list of changes. meshkit writes only the objects that differ, and refuses to overwrite an
object of the user.

Services that the proxies no longer serve need a decision. meshkit deletes its imported Services, and lets the routed
Services of charts select their pods again. An imported Service that the user has taken back only loses meshkit's
labels.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Literal

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, get_labels, get_name, get_value, kubectl, parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import PROXY_LABELS, Exposure, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.admitted_workloads import is_admitted_as
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.deploy import field_managers, routed_services
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import (
    guest_addresses,
    headless_members,
    proxy_config,
    proxy_credentials,
    proxy_objects,
    taken_services,
)
from meshkit.services.expose.planning import probe_policy
from meshkit.services.expose.planning.exposure_objects import (
    create_document,
    create_object,
    is_current,
    is_own,
    is_own_service,
)
from meshkit.services.expose.planning.service_specs import is_headless
from meshkit.services.expose.pod.proxy_names import CACHE, IMPORT_LABEL, MEMBER_LABEL, PROXY
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.proxy_objects import EVICTION_POLICY, EVICTION_POLICY_SINCE
from meshkit.services.expose.proxy_status import OLDEST_VERSION, get_version, is_too_old
from meshkit.services.expose.taken_services import RESTORED

TAKEN_BACK = "stays without meshkit's labels, because you have replaced the imported Service"


@dataclass(frozen=True)
class ServiceChange:
    """A merge patch for a Service, or its deletion if ``patch`` is None."""

    place: Place
    service: Manifest
    patch: Manifest | None = None
    why: str = ""

    @property
    def ref(self) -> Ref:
        """Return the Service's reference."""
        return Ref("Service", get_name(self.service), self.place.namespace)

    def describe(self) -> Change:
        """Return the line of a plan."""
        what = f"{self.ref} in namespace {self.place.namespace}"
        return Change("delete" if self.patch is None else "update", what, self.place.datacenter, self.why)

    def apply(self, context: Context) -> None:
        """Make the change, and report it if the Service stays. Fail if the Service has changed since it was read."""
        kube = context.kube[self.place.datacenter]
        version = self.service["metadata"]["resourceVersion"]
        if self.patch is None:
            kube.delete(self.ref, version=version)
            return
        metadata = self.patch.get("metadata", {}) | {"resourceVersion": version}
        kube.patch(self.ref, self.patch | {"metadata": metadata})
        context.observe(Note(f"{self.ref} {self.why}", str(self.place)))


def plan_unused_service(place: Place, service: Manifest) -> ServiceChange:
    """Return the change for an unused Service that has meshkit's labels."""
    if is_own_service(service):
        return ServiceChange(place, service)
    labels = [*PROXY_LABELS, IMPORT_LABEL, MEMBER_LABEL]
    labels += MANAGED if MANAGED.items() <= get_labels(service).items() else ()
    patch: Manifest = {"metadata": {"labels": dict.fromkeys(labels)}}
    if routed_services.selects_proxies(service):
        patch["spec"] = {"selector": dict.fromkeys(PROXY_LABELS)}  # kubectl apply has merged both selectors
    return ServiceChange(place, service, patch, TAKEN_BACK)


def plan_service_removal(context: Context, place: Place) -> list[ServiceChange]:
    """Return the changes for the removal of a namespace's proxies."""
    kube = context.kube[place.datacenter]
    services = {get_name(each): each for each in kube.list("Service", place.namespace)}
    restored = routed_services.plan_restoration(kube, place.namespace, services)
    return [
        *(ServiceChange(place, services[name], patch, RESTORED) for name, patch in restored.items()),
        *(plan_unused_service(place, each) for name, each in services.items() if is_own(each) and name not in restored),
    ]


def describe_removal(context: Context, places: Collection[Place]) -> list[Change]:
    """Return the plan for removing the proxies of these namespaces. Their removal reports unreadable namespaces."""
    found, _ = call_all(
        {place: partial(plan_service_removal, context, place) for place in places}, cancel=context.clock.cancel
    )
    return [each.describe() for place in sorted(found) for each in found[place] if each.ref.name != PROXY]


def clear_services(context: Context, place: Place) -> None:
    """Make the changes of ``plan_service_removal``, and delete the DNS records of headless Services first."""
    changes = plan_service_removal(context, place)
    services = {each.ref.name: each.service for each in changes}
    for ref in headless_members.find_record_refs(context.get_cluster(place.datacenter), place.namespace, services):
        context.kube[place.datacenter].delete(ref)
    call_each(lambda each: each.apply(context), changes, limit=4)


def end_imports(context: Context, place: Place) -> None:
    """Remove the imports from a namespace's configuration, so that its proxies reset their connections before they end.

    Connections to a routed Service may finish, because their callers keep their access.
    """
    dc = replace(context.get_cluster(place.datacenter), namespace=place.namespace)
    config: Json = {}
    with suppress(MeshkitError):  # a damaged configuration must not keep the proxies
        config, _ = proxy_config.read_document(context, dc, PROXY, dict)
    kept = [each for each in config.get("imports", ()) if each.get("is_routed")]
    if kept != config.get("imports", []):
        ended = config | {"imports": kept, "digest": "ended"}
        context.kube[dc.name].apply(create_document(PROXY, place.namespace, ended))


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
        objects += headless_members.create_records(dc, place.namespace, each, services)
    wanted = {Ref(each["kind"], each["metadata"]["name"], place.namespace): each for each in objects}
    needed = {*wanted, Ref("Secret", PROXY, place.namespace)}
    for_probes = Ref("NetworkPolicy", probe_policy.NAME, place.namespace)
    found = _read_objects(
        kube, {*needed, for_probes, *headless_members.find_record_refs(dc, place.namespace, services)}
    )
    found |= {Ref("Service", name, place.namespace): each for name, each in services.items()}
    if stored := found.pop(for_probes, None):
        yield from _compare_probe_policy(context, place, for_probes, stored)
    _require_own(context, place, {ref: each for ref, each in found.items() if ref in needed})
    kept = needed | {
        Ref("Service", each.hostname, place.namespace) for each in taken_services.list_wanted(context, place)
    }
    if not context.federation.is_shared(place):  # there, the imported Services belong to the controller
        yield from (("delete", ref, each) for ref, each in found.items() if ref not in kept and is_own(each))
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


def _compare_probe_policy(context: Context, place: Place, ref: Ref, stored: Manifest) -> Iterator[ObjectChange]:
    """Yield the change that makes a schedule's policy follow the proxies' ports. A controller does that for exports."""
    if not context.federation.is_shared(place):
        site = proxy_config.describe_site(context.federation, context.get_cluster(place.datacenter), place)
        wanted = probe_policy.update_policy(site, context.federation.exposures, stored)
        if not is_current(wanted, stored):
            yield "update", ref, wanted


def describe(context: Context, place: Place) -> list[Change]:
    """Return the lines of a plan for the results of ``compare``."""
    return [
        plan_unused_service(place, manifest).describe()
        if (action, ref.kind) == ("delete", "Service")
        else Change(action, f"{ref} in namespace {ref.namespace}", place.datacenter, _find_risk(context, place, ref))
        for action, ref, manifest in compare(context, context.get_cluster(place.datacenter), place)
    ]


def _find_risk(context: Context, place: Place, ref: Ref) -> str:
    """Return a warning if changing an object replaces proxies that don't work together with new ones."""
    found = context.kube[place.datacenter].get(ref) if ref.kind == "Deployment" else None
    if found and is_too_old(get_version(found)):
        return f"calls may fail meanwhile, because these proxies are older than meshkit {OLDEST_VERSION}"
    return ""


def _require_own(context: Context, place: Place, found: Mapping[Ref, Manifest]) -> None:
    for ref, manifest in found.items():
        if is_own_service(manifest) if ref.kind == "Service" else is_own(manifest):
            continue
        is_replaced = is_own(manifest)
        hint = "if it is yours, rename it" if is_replaced else "rename or delete it"
        for each in context.federation.exposures:
            if ref == Ref("Service", each.hostname, place.namespace) and place in each.callers:
                hint += f", or remove its exposure: meshkit expose delete {each.full_name} --to {place}"
        if is_replaced:
            command = kubectl(context.get_cluster(place.datacenter).context, place.namespace)
            hint += f". Otherwise, re-create it: {command} delete service {ref.name} && meshkit federate"
        why = "you have replaced what meshkit created" if is_replaced else "meshkit did not create it"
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
            plan_unused_service(place, manifest).apply(context)
        elif action == "delete":
            kube.delete(ref)
        else:
            applied = kube.apply(manifest)
            if ref.kind == "Deployment" and field_managers.is_edited(applied) and not is_current(manifest, applied):
                kube.patch(ref, {"spec": manifest["spec"]})  # applying keeps the items that people have added to lists


def install(context: Context, place: Place) -> None:
    """Write the objects that differ."""
    dc = context.get_cluster(place.datacenter)
    changes = list(compare(context, dc, place))
    proxy_credentials.write_secret(context, place)
    for action, ref, manifest in changes:
        if (action, ref) == ("update", Ref("ConfigMap", PROXY, place.namespace)):
            guest_addresses.store(context, place, manifest)
    _apply(context, place, changes)
    if changes and _list_headless(context, place):  # only now do new members have their addresses
        _apply(context, place, compare(context, dc, place))


def read_address(context: Context, place: Place) -> str:
    """Return the address of the proxies' Service."""
    service = context.kube[place.datacenter].get(Ref("Service", PROXY, place.namespace))
    address: str = get_value(service, "spec.clusterIP")
    return address
