"""Decide what happens to the Services that a namespace's proxies no longer serve.

meshkit deletes its imported Services, and lets the routed Services of charts select their pods again. An imported
Service that the user has taken back only loses meshkit's labels. Plans and removals use the same list of changes.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

from meshkit.base.events import Note
from meshkit.base.kubernetes import MANAGED, get_labels, get_name, get_value
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import PROXY_LABELS, Place
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.deploy import routed_services
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import member_records
from meshkit.services.expose.planning.objects import is_own, is_own_service
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL, MEMBER_LABEL, PROXY

TAKEN_BACK = "stays without meshkit's labels, because you have replaced the imported Service"
RESTORED = "selects the pods of its release again"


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


def plan_one(place: Place, service: Manifest) -> ServiceChange:
    """Return the change for an unused Service that has meshkit's labels."""
    if is_own_service(service):
        return ServiceChange(place, service)
    labels = [*PROXY_LABELS, IMPORT_LABEL, MEMBER_LABEL]
    labels += MANAGED if MANAGED.items() <= get_labels(service).items() else ()
    patch: Manifest = {"metadata": {"labels": dict.fromkeys(labels)}}
    if PROXY_LABELS.items() <= (get_value(service, "spec.selector") or {}).items():
        patch["spec"] = {"selector": dict.fromkeys(PROXY_LABELS)}  # kubectl apply has merged both selectors
    return ServiceChange(place, service, patch, TAKEN_BACK)


def plan_all(context: Context, place: Place) -> list[ServiceChange]:
    """Return the changes for the removal of a namespace's proxies."""
    kube = context.kube[place.datacenter]
    services = {get_name(each): each for each in kube.list("Service", place.namespace)}
    restored = routed_services.plan_restoration(kube, place.namespace, services)
    return [
        *(ServiceChange(place, services[name], patch, RESTORED) for name, patch in restored.items()),
        *(plan_one(place, each) for name, each in services.items() if is_own(each) and name not in restored),
    ]


def describe_removal(context: Context, places: Collection[Place]) -> list[Change]:
    """Return the plan for removing the proxies of these namespaces. Their removal reports unreadable namespaces."""
    found, _ = call_all({place: partial(plan_all, context, place) for place in places}, cancel=context.clock.cancel)
    return [each.describe() for place in sorted(found) for each in found[place] if each.ref.name != PROXY]


def clear(context: Context, place: Place) -> None:
    """Make the changes of ``plan_all``, and delete the DNS records of headless Services first."""
    changes = plan_all(context, place)
    services = {each.ref.name: each.service for each in changes}
    for ref in member_records.find_refs(context.get_cluster(place.datacenter), place.namespace, services):
        context.kube[place.datacenter].delete(ref)
    call_each(lambda each: each.apply(context), changes, limit=4)
