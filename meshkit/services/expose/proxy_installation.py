"""Install, update and remove the proxies of a federation's exposures.

A run lists the namespaces in the index, creates their tokens, and writes their objects. It registers each namespace's
proxies in Consul's catalog, from which the mesh gateways get their routes. Then it passes on the traffic rules, writes
the intentions, removes unused proxies, and waits until the others have applied their configuration. A new
calling namespace gets its intentions only after that, from ``caller_admission``.

Each cluster's index lists a namespace before its proxies are created, and until they are gone. So a later run can
finish an interrupted one without searching all namespaces.

meshkit creates no namespace for a team, except in the new clusters of a recovery, where no user can have deleted it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE, SITES_NAMESPACE, Exposure, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.pod_problems import PodError, get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.clusters.protected_objects import is_own_secret
from meshkit.mesh.consul import capabilities
from meshkit.mesh.federation import server_policy
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import find_oldest_version
from meshkit.probes.pod.expected_exposures import IMPORTS_KEY, INDEX
from meshkit.services.expose import (
    caller_admission,
    file_weights,
    proxy_admission,
    proxy_config,
    proxy_credentials,
    proxy_namespaces,
    proxy_status,
    proxy_updates,
    taken_services,
    takeover_steps,
    traffic_rules,
)
from meshkit.services.expose.caller_admission import OPTIONAL, Admission
from meshkit.services.expose.planning.exposure_objects import create_document
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod import status_page
from meshkit.services.expose.pod.consul_tasks import create_writes
from meshkit.services.expose.pod.proxy_names import PROXY, RULES, SELECTOR
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.expose.proxy_objects import OWN_KINDS

TASK = "exposures"


def is_needed(context: Context) -> bool:
    """Return whether the federation has exposures, or proxies that an interrupted run has left."""
    if context.federation.all_exposures:
        return True
    return any(context.try_each(partial(read_index, context))[0].values())


def create_step(required: Collection[Place] | None = None, admission: Admission = OPTIONAL) -> Step[Context]:
    """Return a step that updates all proxies, and waits until the ``required`` ones use the desired state.

    By default, it waits for all proxies, but requires only the shared ones. ``context.skipped`` gets the other errors.
    """
    unchanged: set[Place] = set()

    def plan_step(context: Context) -> tuple[Change, ...]:
        unchanged.clear()
        return plan(context, required or (), on_unchanged=unchanged.add)

    return Step(
        name=TASK,
        result="the proxies of exposed Services are up to date",
        plan=plan_step,
        act=lambda context: _act(context, required, admission, unchanged),
        expected_s=12,
        describe_gaps=proxy_namespaces.describe_skipped,
    )


def plan(
    context: Context, required: Collection[Place] = (), on_unchanged: Callable[[Place], None] = lambda _: None
) -> tuple[Change, ...]:
    """Return the changes of Kubernetes objects, and warn of the namespaces that can't get them.

    Raise UsageError if a change would overwrite an object of the user in a ``required`` namespace.
    """
    check_shared_namespace(context.federation)

    def find_changes(place: Place) -> list[Change]:
        dc = context.get_cluster(place.datacenter)
        for text in proxy_config.list_policy_warnings(context.federation, dc, place):
            context.observe(Note(f"warning: {text}", dc.name))
        found = [*proxy_updates.describe(context, place), *takeover_steps.describe(context, place)]
        if not found:
            on_unchanged(place)
        return found

    unused = list_unused(context)
    changes = [Change("delete", f"proxies in namespace {each.namespace}", each.datacenter) for each in unused]
    changes += proxy_updates.describe_removal(context, unused)
    changes += filter(None, context.each(partial(server_policy.find_change, context)).values())
    # In a dry run, an earlier step has only planned the namespaces of shared proxies and of sites.
    absent = proxy_namespaces.find_absent(context, find_places(context.federation.exposures))
    proxy_namespaces.warn_of_absent(context, {at: why for at, why in absent.items() if at.namespace != SITES_NAMESPACE})
    places = [place for place in find_places(context.federation.all_exposures) if place not in absent]
    found, errors = proxy_namespaces.try_each(context, find_changes, places)
    proxy_namespaces.report(context, errors, required)
    changes += [change for each in found.values() for change in each]
    return (*changes, Change("verify", "tokens, intentions and pods of the proxies"))


def _act(context: Context, required: Collection[Place] | None, admission: Admission, unchanged: set[Place]) -> None:
    """Bring the proxies to the desired state. The plan has just compared the objects of the ``unchanged`` ones."""
    places = find_places(context.federation.all_exposures)
    shared = context.federation.shared_places
    awaited = places if required is None else required
    required = shared if required is None else required
    listed = context.each(lambda dc: add_to_index(context, dc, places))
    _prepare_takeovers(context, {place for found in listed.values() for place in found})
    context.each(partial(server_policy.update, context))
    proxy_credentials.write_tokens(context)
    due = [place for place in places if place in awaited or place not in unchanged]
    absent = proxy_namespaces.find_absent(context, due)
    proxy_namespaces.warn_of_absent(context, {place: absent[place] for place in shared if place in absent})

    def install(place: Place) -> str:
        if place in unchanged:
            proxy_credentials.write_secret(context, place)
        else:
            proxy_updates.install(context, place)
        return proxy_updates.read_address(context, place)

    addresses, errors = proxy_namespaces.try_each(context, install, [place for place in due if place not in absent])
    call_each(lambda place: register(context, place.datacenter, get_identity(place), addresses[place]), addresses)
    copies = traffic_rules.read(context)
    rules = file_weights.add(copies.newest.limit_to(context.federation), context.federation)
    rules = traffic_rules.store(context, copies, rules)
    errors = traffic_rules.pass_on(context, copies, rules) | errors
    withheld = caller_admission.find_withheld(context).difference(admission.exempt)
    proxy_credentials.write_intentions(context, withheld)
    proxy_credentials.delete_unused_tokens(context)
    for found in context.each(partial(_remove_unused, context)).values():
        errors |= found
    proxy_namespaces.report(context, errors, required)
    updated = [place for place in addresses if place in awaited and place not in errors]
    _, errors = proxy_namespaces.try_each(context, partial(_wait, context), updated)
    proxy_namespaces.report(context, errors, required)
    ready = proxy_namespaces.list_present(context, withheld.intersection(updated).difference(errors))
    caller_admission.admit(context, withheld, ready, is_required=admission.is_required)
    _, errors = proxy_namespaces.try_each(context, partial(takeover_steps.finish, context), {*updated} - errors.keys())
    proxy_namespaces.report(context, errors, required)


def _prepare_takeovers(context: Context, places: Collection[Place]) -> None:
    """Raise an error only for a namespace with a takeover, because changed proxies could cut off its callers."""
    marked, _ = proxy_namespaces.try_each(context, partial(takeover_steps.read_all, context), places)
    affected = [place for place in places if marked.get(place) or taken_services.list_wanted(context, place)]
    _, errors = proxy_namespaces.try_each(context, partial(takeover_steps.prepare, context), affected)
    proxy_namespaces.raise_all([*errors.values()])


def find_required(context: Context, exposed: Sequence[Exposure], named: Collection[Place] = ()) -> list[Place]:
    """Return the namespaces that a change of these exposures must reach.

    Skip a caller whose proxies are already unready, unless the command names it, or no other caller remains.
    """

    def check(place: Place) -> None:
        found = context.kube[place.datacenter].get(Ref("Deployment", PROXY, place.namespace))
        if found and (reason := get_unready_reason(found, "proxy pod")):
            raise MeshkitError(reason, hint="find the cause: meshkit check")

    places = proxy_namespaces.list_present(context, find_places(exposed))
    servers = {place for each in exposed for place in each.servers}
    _, errors = proxy_namespaces.try_each(context, check, sorted({*places} - servers - {*named}))
    if not any(place in places and place not in errors for each in exposed for place in each.callers):
        errors = {}
    for place in places:
        context.skipped.pop(place, None)  # an earlier release of the same command may have skipped it
    proxy_namespaces.report(context, errors)
    return [place for place in places if place not in errors]


def list_unused(context: Context) -> list[Place]:
    """Return the namespaces that may still have proxies, but no longer need them."""
    return [place for found in context.each(partial(_find_unused, context)).values() for place in found]


def check_shared_namespace(federation: Federation) -> None:
    """Raise UsageError if an exposure needs proxies of its own in the namespace of the shared proxies."""
    for each in federation.exposures:
        for place in filter(federation.is_shared, find_places([each])):
            text = f"the exposure {each.full_name} uses {place}, which ServiceExports need for themselves"
            raise UsageError(text, "use another namespace for the exposure")


def remove_all(context: Context, dc: Datacenter) -> None:
    """Remove all proxies and imported Services from a cluster, without Consul."""
    errors = _uninstall_each(context, read_index(context, dc))
    proxy_namespaces.raise_all([*errors.values()])
    for name in (RULES, INDEX):
        if context.kube[dc.name].get(ref := Ref("ConfigMap", name, dc.namespace)):
            context.kube[dc.name].delete(ref)


def _wait(context: Context, place: Place) -> None:
    dc = context.get_cluster(place.datacenter)

    def pending() -> str:
        found = context.kube[dc.name].get(Ref("Deployment", PROXY, place.namespace))
        if found is None and (absence := proxy_namespaces.read_absence(context, place)):
            proxy_namespaces.warn_of_absent(context, {place: absence})
            return ""
        if reason := get_unready_reason(found, "proxy pod"):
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
            if error and status_page.get_error_cause(page, "consul") != status_page.CANNOT_SIGN:
                return f"pod {pod} can't read from Consul: {error}"
        return ""

    there = context.limit_to(replace(dc, namespace=place.namespace))
    hint = f"read the proxies' logs: {kubectl(dc.context, place.namespace)} logs -l {SELECTOR} --all-containers"
    try:
        there.wait(TASK, str(place), pending, hint=hint, pods={dc.name: SELECTOR})
    except PodError as error:
        if proxy_admission.REFUSAL.search(error.text):
            error.hint = proxy_admission.create_hint(context, place)
        raise


def _find_unused(context: Context, dc: Datacenter) -> list[Place]:
    """Return the namespaces to clear. Shared proxies stay listed until ``federate`` has removed their controller."""
    unused = {*read_index(context, dc)} - {*find_places(context.federation.all_exposures)}
    shared = Place(dc.name, SHARED_NAMESPACE)
    if shared in unused and context.kube[dc.name].get(Ref("ServiceAccount", CONTROLLER, SHARED_NAMESPACE)):
        unused.remove(shared)
    return sorted(unused)


def _remove_unused(context: Context, dc: Datacenter) -> proxy_namespaces.Errors:
    """Return the errors of the namespaces that keep their proxies. These stay listed for a later run."""
    unused = _find_unused(context, dc)
    errors = _uninstall_each(context, unused)
    removed = {*unused} - errors.keys()
    for place in sorted(removed):
        context.consul(dc.name).deregister_node(get_identity(place))  # running proxies would register again
    if removed:
        write_index(context, dc, set(read_index(context, dc)) - removed)
    return errors


def _uninstall_each(context: Context, places: Collection[Place]) -> proxy_namespaces.Errors:
    """Leave a namespace that is being deleted to Kubernetes, because its pods may never end."""
    return proxy_namespaces.try_each(
        context, partial(uninstall, context), proxy_namespaces.list_present(context, places)
    )[1]


def uninstall(context: Context, place: Place) -> None:
    """Delete a namespace's proxies. Keep their NetworkPolicy until they have ended."""
    kube = context.kube[place.datacenter]

    def delete(kind: str) -> None:
        for each in kube.list_metadata(kind, place.namespace, selector=SELECTOR):
            if kind != "Secret" or is_own_secret(each):  # a user's copy has the same labels
                kube.delete(Ref(kind, each["name"], place.namespace))

    taken = takeover_steps.read_all(context, place)
    takeover_steps.hand_back(context, place, taken)
    proxy_updates.clear_services(context, place)
    proxy_updates.end_imports(context, place)
    for kind in OWN_KINDS:
        delete(kind)
    context.wait(
        TASK,
        place.datacenter,
        lambda: "proxies not ended yet" if proxy_status.list_pods(context, place, ending=True) else "",
    )
    delete("NetworkPolicy")
    takeover_steps.delete_leftovers(context, place, taken)


def register(context: Context, datacenter: str, identity: str, address: str) -> None:
    """Register the address of a Service with a mesh port, which stays valid while pods come and go."""
    consul = context.consul(datacenter)
    preliminary, final = create_writes(identity, address)
    version = find_oldest_version(consul.lan_members(), datacenter)
    if capabilities.EVENTS_AFTER_COMMIT.is_missing_in(version):
        consul.register(preliminary)
    consul.register(final)


def _find_lost_namespaces(context: Context) -> list[Place]:
    """Return the missing namespaces of new clusters. Omit exposures that users have abandoned in the other clusters."""
    absent = proxy_namespaces.find_absent(context, find_places(context.federation.exposures))
    listed = {place for found in context.each(partial(read_index, context)).values() for place in found}
    deleted = listed & absent.keys()  # a new cluster lists no namespaces yet
    used = []
    for each in context.federation.exposures:
        groups = ({*each.servers}, {*each.callers}, listed & {*each.servers, *each.callers})
        if not any(places and places <= deleted for places in groups):
            used.append(each)
    teams = [place for place in find_places(used) if place.namespace != SITES_NAMESPACE]
    return [place for place in teams if place not in listed and absent.get(place) == proxy_namespaces.MISSING]


def _plan_namespaces(context: Context) -> tuple[Change, ...]:
    return tuple(
        Change("create", f"namespace {each.namespace}", each.datacenter) for each in _find_lost_namespaces(context)
    )


def _create_namespaces(context: Context) -> None:
    def create(place: Place) -> None:
        # The namespace belongs to its team, so it gets none of meshkit's labels.
        manifest = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": place.namespace}}
        context.kube[place.datacenter].create(manifest)
        context.observe(Note(f"created namespace {place.namespace} for its proxies", place.datacenter))

    # The step for the proxies warns of a namespace that a cluster has refused.
    proxy_namespaces.try_each(context, create, _find_lost_namespaces(context))


RECOVER_NAMESPACES = Step(
    name="namespaces",
    result="prepared the namespaces of exposures",
    plan=_plan_namespaces,
    act=_create_namespaces,
    expected_s=1,
    is_independent=True,
)
"""A step that must run before those for proxies."""


def read_index(context: Context, dc: Datacenter) -> list[Place]:
    """Return the namespaces that may have proxies."""
    return proxy_config.read_document(
        context, dc, INDEX, lambda namespaces=(): [Place(dc.name, name) for name in namespaces]
    )[0]


def write_index(context: Context, dc: Datacenter, places: Iterable[Place]) -> None:
    """Store the namespaces with proxies, and the exposures that each one calls. Alerts expect metrics for these."""
    kube = context.kube[dc.name]
    namespaces = sorted({place.namespace for place in places if place.datacenter == dc.name})
    called = [
        {"namespace": place.namespace, "exposure": each.full_name}
        for each in context.federation.all_exposures
        for place in each.callers
        if place.datacenter == dc.name and each.split()
    ]
    wanted = create_document(INDEX, dc.namespace, {"namespaces": namespaces})
    wanted["data"][IMPORTS_KEY] = json.dumps(called)
    found = kube.get(Ref("ConfigMap", INDEX, dc.namespace))
    if (found or namespaces) and get_value(found, "data") != wanted["data"]:
        kube.apply(wanted)


def add_to_index(context: Context, dc: Datacenter, places: Iterable[Place]) -> set[Place]:
    """Add those of the namespaces that are in this cluster. Return all that the index then lists."""
    listed = {*read_index(context, dc), *(each for each in places if each.datacenter == dc.name)}
    write_index(context, dc, listed)
    return listed
