"""Install, update and remove the proxies of a federation's exposures."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Literal

from meshkit.backends.base.kube import Kube, Manifest, Ref
from meshkit.deploy import routed_services
from meshkit.errors import UsageError
from meshkit.expose import (
    admission,
    credentials,
    member_records,
    proxy_config,
    proxy_index,
    proxy_objects,
    proxy_status,
    registration,
    traffic_rules,
)
from meshkit.expose.planning.configs import get_identity
from meshkit.expose.planning.objects import create_object, is_current, is_own
from meshkit.expose.planning.services import is_headless
from meshkit.expose.pod import task_errors
from meshkit.expose.pod.names import CACHE, PROXY, RULES
from meshkit.expose.proxy_config import find_places
from meshkit.expose.proxy_objects import EVICTION_POLICY, EVICTION_POLICY_SINCE, OWN_KINDS, SELECTOR
from meshkit.federation.context import Context
from meshkit.fleet.concurrent_calls import call_each
from meshkit.fleet.pods import PodError, get_unready_reason
from meshkit.fleet.protected_objects import is_own_secret
from meshkit.fleet.steps import Step
from meshkit.kubernetes import get_name, get_value, kubectl, parse_version
from meshkit.model.changes import Change
from meshkit.model.exposure import Exposure, Place
from meshkit.model.federation import Datacenter, Federation
from meshkit.model.shared_exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.probes.agent.expected_exposures import INDEX

TASK = "exposures"
ObjectChange = tuple[Literal["create", "update", "delete"], Ref, Manifest]


def is_needed(context: Context) -> bool:
    """Return whether the federation has exposures, or proxies that an interrupted run has left."""
    if context.federation.all_exposures:
        return True
    return any(context.try_each(partial(proxy_index.read, context))[0].values())


def plan(context: Context) -> tuple[Change, ...]:
    """Return the changes of Kubernetes objects. Raise UsageError if one would overwrite an object of the user."""
    check_shared_namespace(context.federation)

    def find_changes(dc: Datacenter) -> list[Change]:
        changes = [
            Change("delete", f"proxies in namespace {place.namespace}", dc.name) for place in _find_unused(context, dc)
        ]
        for place in find_places(context.federation.all_exposures, dc.name):
            changes += [
                Change(action, f"{ref} in namespace {ref.namespace}", dc.name)
                for action, ref, _ in _compare(context, dc, place)
            ]
        return changes

    changes = [change for found in context.each(find_changes).values() for change in found]
    return (*changes, Change("verify", "tokens, intentions and pods of the proxies"))


def act(context: Context, awaited: Collection[Place] | None = None) -> None:
    """Bring all proxies to the desired state, and wait until the ``awaited`` ones (default: all) use it."""
    places = find_places(context.federation.all_exposures)
    context.each(lambda dc: proxy_index.add(context, dc, places))
    credentials.write_tokens(context)
    call_each(partial(_install, context), places)
    copies = traffic_rules.read(context)
    traffic_rules.write(context, copies, copies.newest.limit_to(context.federation))
    credentials.write_intentions(context)
    credentials.delete_unused_tokens(context)
    context.each(partial(_remove_unused, context))
    for place in places:
        if awaited is None or place in awaited:
            _wait(context, context.get_cluster(place.datacenter), place)


STEP = Step(name=TASK, result="the proxies of exposed Services are up to date", plan=plan, act=act, expected_s=12)


def check_shared_namespace(federation: Federation) -> None:
    """Raise UsageError if an exposure needs proxies of its own in the namespace of the shared proxies."""
    for each in federation.exposures:
        for place in filter(federation.is_shared, find_places([each])):
            text = f"the exposure {each.full_name} uses {place}, which ServiceExports need for themselves"
            raise UsageError(text, "use another namespace for the exposure")


def remove_all(context: Context, dc: Datacenter) -> None:
    """Remove all proxies and imported Services from a cluster, without Consul."""
    for place in proxy_index.read(context, dc):
        uninstall(context, place)
    for name in (RULES, INDEX):
        if context.kube[dc.name].get(ref := Ref("ConfigMap", name, dc.namespace)):
            context.kube[dc.name].delete(ref)


def _compare(context: Context, dc: Datacenter, place: Place) -> Iterator[ObjectChange]:
    """Yield the objects to change. Raise UsageError if an object of the user has one of the proxies' names."""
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
        if not is_current(manifest, found[ref]):
            yield "update", ref, manifest


def _require_own(context: Context, place: Place, found: Mapping[Ref, Manifest]) -> None:
    for ref in (ref for ref, each in found.items() if not is_own(each)):
        hint = "rename or delete it"
        for each in context.federation.exposures:
            if ref == Ref("Service", each.hostname, place.namespace) and place in each.callers:
                hint += f", or remove its exposure: meshkit expose delete {each.full_name} --to {place}"
        raise UsageError(f"{ref} already exists, and meshkit did not create it", hint, scope=str(place))


def _has_eviction_policy(kube: Kube, budget: Manifest | None) -> bool:
    """Return whether a cluster's budgets have the field for unready pods. Assume that an unknown version has it."""
    if get_value(budget, f"spec.{EVICTION_POLICY}"):
        return True
    return (parse_version(kube.version()) or EVICTION_POLICY_SINCE) >= EVICTION_POLICY_SINCE


def _read_services(kube: Kube, place: Place) -> dict[str, Manifest]:
    return {get_name(each): each for each in kube.list("Service", place.namespace)}


def _read_objects(kube: Kube, refs: Iterable[Ref]) -> dict[Ref, Manifest]:
    """Return those of the objects that exist, except Services."""
    others = sorted((ref for ref in refs if ref.kind != "Service"), key=str)
    found = zip(others, call_each(kube.get, others, limit=4), strict=True)
    return {ref: each for ref, each in found if each}


def _list_headless(context: Context, place: Place) -> list[Exposure]:
    return [each for each in context.federation.exposures if each.headless and place in each.callers]


def _apply(kube: Kube, changes: Iterable[ObjectChange]) -> None:
    for action, ref, manifest in changes:
        if action == "delete":
            kube.delete(ref)
        else:
            kube.apply(manifest)


def _install(context: Context, place: Place) -> None:
    dc = context.get_cluster(place.datacenter)
    kube = context.kube[place.datacenter]
    if kube.get(Ref("Namespace", place.namespace)) is None:  # as in a recovered cluster
        kube.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": place.namespace}})
    changes = list(_compare(context, dc, place))
    kube.apply(credentials.create_secret(context, place))
    _apply(kube, changes)
    if changes and _list_headless(context, place):  # only now do new members have their addresses
        _apply(kube, _compare(context, dc, place))
    address = get_value(kube.get(Ref("Service", PROXY, place.namespace)), "spec.clusterIP")
    registration.register(context.consul(dc.name), place, address)


def _wait(context: Context, dc: Datacenter, place: Place) -> None:
    def pending() -> str:
        if reason := get_unready_reason(
            context.kube[dc.name].get(Ref("Deployment", PROXY, place.namespace)), "proxy pod"
        ):
            return f"{reason} in namespace {place.namespace}"
        config = proxy_config.read_config(context, place)
        is_shared = context.federation.is_shared(place)
        if is_shared and config.get("settings") != proxy_config.describe_controller(context.federation, dc).digest:
            return f"the controller in namespace {place.namespace} has not applied its settings yet"
        pages = proxy_status.read_pods(context, place)
        if old := [pod for pod, page in pages.items() if page["config"] != config["digest"] or page["unapplied"]]:
            return f"pod {old[0]} has not applied its configuration yet"
        for pod, page in pages.items():  # the cache makes a pod ready without Consul
            error = page["errors"].get("consul")
            if error and task_errors.classify("consul", error) != task_errors.CANNOT_SIGN:
                return f"pod {pod} can't read from Consul: {error}"
        has_old_pods = any(page.get("has_old_pods") for page in pages.values())
        return "old proxy pods still finish their connections" if has_old_pods else ""

    there = context.limit_to(replace(dc, namespace=place.namespace))
    hint = f"read the proxies' logs: {kubectl(dc.context, place.namespace)} logs -l {SELECTOR} --all-containers"
    try:
        there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: SELECTOR})
    except PodError as error:
        if admission.REFUSAL.search(error.text):
            error.hint = admission.create_hint(context, place)
        raise


def _find_unused(context: Context, dc: Datacenter) -> list[Place]:
    """Return the namespaces to clear. Shared proxies stay listed until ``federate`` has removed their controller."""
    unused = {*proxy_index.read(context, dc)} - {*find_places(context.federation.all_exposures)}
    shared = Place(dc.name, SHARED_NAMESPACE)
    if shared in unused and context.kube[dc.name].get(Ref("ServiceAccount", CONTROLLER, SHARED_NAMESPACE)):
        unused.remove(shared)
    return sorted(unused)


def _remove_unused(context: Context, dc: Datacenter) -> None:
    unused = _find_unused(context, dc)
    for place in unused:
        uninstall(context, place)
        context.consul(dc.name).deregister_node(get_identity(place))  # running proxies would register again
    if unused:
        proxy_index.write(context, dc, set(proxy_index.read(context, dc)) - set(unused))


def uninstall(context: Context, place: Place) -> None:
    """Delete a namespace's proxies. Keep their NetworkPolicy until they have ended."""
    kube = context.kube[place.datacenter]

    def delete(kind: str) -> None:
        for each in kube.list_metadata(kind, place.namespace, selector=SELECTOR):
            if kind != "Secret" or is_own_secret(each):  # a user's copy has the same labels
                kube.delete(Ref(kind, each["name"], place.namespace))

    routed_services.restore(kube, place.namespace)
    dc = context.get_cluster(place.datacenter)
    for ref in member_records.find_refs(dc, place.namespace, _read_services(kube, place)):
        kube.delete(ref)
    for kind in OWN_KINDS:
        delete(kind)
    context.wait(
        TASK,
        place.datacenter,
        lambda: "proxies not ended yet" if proxy_status.list_pods(context, place, ending=True) else "",
    )
    delete("NetworkPolicy")
