"""Install, update and remove the junctions of a federation's hubs.

``STEP`` precedes the proxies' step, because they need its namespace, and because a removed site must lose its access
first. ``REMOVAL`` follows that step, and deletes the namespace of a datacenter that has lost its last site.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.exposure import SITES_NAMESPACE
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.mesh.federation import shared_state
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install.mesh_releases import get_gateway_address
from meshkit.mesh.federation.mesh_manifests import get_ref
from meshkit.mesh.federation.state_files import DAMAGE
from meshkit.services.exports.export_installation import find_outdated
from meshkit.services.exports.export_removal import delete_objects
from meshkit.services.expose import proxy_installation
from meshkit.services.expose.planning.exposure_objects import is_current
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY
from meshkit.services.sites import junction_objects, junction_status, site_keys
from meshkit.services.sites.junction_objects import IDENTITY, PROGRAM
from meshkit.services.sites.pod.site_contract import JUNCTION, JUNCTION_SELECTOR, JunctionConfig

TASK = "sites"
SECRET = Ref("Secret", JUNCTION, SITES_NAMESPACE)
ACCOUNT = Ref("ServiceAccount", JUNCTION, SITES_NAMESPACE)
"""The object that is created first, and deleted last."""


def read_gateways(context: Context) -> dict[str, tuple[str, int]]:
    """Return the public addresses of the gateways that can be read, by datacenter."""
    found, _ = context.try_each(partial(get_gateway_address, context))
    return {dc.name: (found[dc.name], dc.gateway_port) for dc in context.clusters if found.get(dc.name)}


def plan(context: Context) -> tuple[Change, ...]:
    """Return the changes. Raise UsageError if one would overwrite an object of the user."""

    def find_changes(dc: Datacenter) -> list[Change]:
        outdated = _compare(context, dc)
        changes = [Change("update" if exists else "create", _describe(get_ref(e)), dc.name) for e, exists in outdated]
        changes += [Change("delete", _describe(each), dc.name) for each in _find_unused_services(context, dc)]
        if not context.state.secrets() or not is_current(_create_secret(context, dc), _read_secret(context, dc)):
            changes.append(Change("update", "the sites of the junction, and what they may call and serve", dc.name))
        return changes

    changes = [change for found in context.each(find_changes, context.federation.hubs).values() for change in found]
    changes += [Change("delete", "the junction", dc.name, "no site remains") for dc in find_unwanted(context)]
    return (*changes, Change("verify", "routes and pods of the junctions"))


def act(context: Context) -> None:
    """Bring the junctions to the desired state, and wait until they use it."""
    context.each(partial(_install, context), context.federation.hubs)
    for dc in find_unwanted(context):
        _stop(context, dc)
        context.consul(dc.name).deregister_node(IDENTITY)


STEP = Step(name=TASK, result="the junctions for sites are up to date", plan=plan, act=act, expected_s=6)


def _describe(ref: Ref) -> str:
    return f"{ref} in namespace {ref.namespace}" if ref.namespace else str(ref)


def _compare(context: Context, dc: Datacenter) -> Iterator[tuple[Manifest, bool]]:
    return find_outdated(context, dc, list(junction_objects.create_all(context.federation, dc)), PROGRAM)


def _find_unused_services(context: Context, dc: Datacenter) -> list[Ref]:
    wanted = set(map(get_ref, junction_objects.create_all(context.federation, dc)))
    return [ref for ref in _list_services(context, dc) if ref not in wanted]


def _list_services(context: Context, dc: Datacenter) -> list[Ref]:
    found = context.kube[dc.name].list("Service", SITES_NAMESPACE, selector=JUNCTION_SELECTOR)
    return [Ref("Service", get_name(each), SITES_NAMESPACE) for each in found]


def _read_secret(context: Context, dc: Datacenter) -> Manifest | None:
    return context.kube[dc.name].get(SECRET)


def _create_secret(context: Context, dc: Datacenter) -> Manifest:
    return junction_objects.create_secret(_create_config(context, dc))


def _create_config(context: Context, dc: Datacenter) -> JunctionConfig:
    """Return a hub's configuration. It keeps the addresses of the gateways that the user may not read."""
    keys = shared_state.read_secrets(context).sites
    sites = [each for each in context.federation.sites if each.hub == dc.name and each.key_id in keys]
    addresses = {**_parse_gateways(_read_secret(context, dc)), **read_gateways(context)}
    gateways = [(each.name, *addresses[each.name]) for each in context.clusters if each.name in addresses]
    known = [site_keys.describe(each, keys[each.key_id]) for each in sites]
    return junction_objects.create_config(context.federation.exposures, dc.name, known, gateways)


def _parse_gateways(secret: Manifest | None) -> Mapping[str, tuple[str, int]]:
    with suppress(*DAMAGE):
        stored = json.loads(base64.b64decode((secret or {})["data"][CONFIG_KEY]))
        return {name: (host, port) for name, host, port in stored["gateways"]}
    return {}


def _install(context: Context, dc: Datacenter) -> None:
    kube = context.kube[dc.name]
    config = _create_config(context, dc)
    admitted = {each["name"] for each in config["sites"]}
    for each in context.federation.sites:
        if each.hub == dc.name and each.key_id and each.name not in admitted:
            hint = f"create a new file: meshkit site add {each.name} --replace"
            context.observe(Note(f"warning: the federation has lost the keys for site {each.name}; {hint}", dc.name))
    for manifest, _ in list(_compare(context, dc)):
        kube.apply(manifest)
    if not is_current(secret := junction_objects.create_secret(config), _read_secret(context, dc)):
        kube.apply(secret)
    for ref in _find_unused_services(context, dc):
        kube.delete(ref)
    service = kube.get(Ref("Service", JUNCTION, SITES_NAMESPACE)) or {}
    proxy_installation.register(context, dc.name, IDENTITY, service["spec"]["clusterIP"])

    def pending() -> str:
        if reason := get_unready_reason(kube.get(Ref("Deployment", JUNCTION, SITES_NAMESPACE)), "junction pod"):
            return reason
        try:
            version = junction_status.read(context, dc.name)["version"]
        except UnreachableError as error:
            return error.text
        return "" if version == config["version"] else "the junction has not applied its configuration yet"

    there = context.limit_to(replace(dc, namespace=SITES_NAMESPACE))
    hint = f"read the log: {kubectl(dc.context, SITES_NAMESPACE)} logs deployment/{JUNCTION}"
    there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: JUNCTION_SELECTOR})


def _is_installed(context: Context, dc: Datacenter) -> bool:
    return context.kube[dc.name].get(ACCOUNT) is not None


def find_unwanted(context: Context) -> list[Datacenter]:
    """Return the reachable datacenters that still have objects of a junction, but no site."""
    others = [dc for dc in context.clusters if dc not in context.federation.hubs]
    found, _ = context.try_each(partial(_is_installed, context), others)
    return [dc for dc in others if found.get(dc.name)]


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return the deletions that ``remove`` needs an approval for. Skip unreachable clusters."""

    def find(dc: Datacenter) -> list[Deletion]:
        return own_namespaces.plan_deletion(context, dc.name, SITES_NAMESPACE) if _is_installed(context, dc) else []

    return deletion_plans.collect(context, find, datacenters)


def _stop(context: Context, dc: Datacenter) -> None:
    """Delete the junction's pod and its keys, and wait until the pod has reset its streams."""
    kube = context.kube[dc.name]
    for ref in (Ref("Deployment", JUNCTION, SITES_NAMESPACE), SECRET, *_list_services(context, dc)):
        kube.delete(ref)
    pods = partial(kube.list, "Pod", SITES_NAMESPACE, selector=JUNCTION_SELECTOR)
    context.wait(TASK, dc.name, lambda: "the junction has not ended yet" if pods() else "")


def remove(context: Context, dc: Datacenter) -> None:
    """Remove the junction from a cluster without Consul, and then its namespace. The proxies must be gone."""
    if not _is_installed(context, dc):
        return
    kube = context.kube[dc.name]
    _stop(context, dc)
    namespace = Ref("Namespace", SITES_NAMESPACE)
    objects = junction_objects.create_all(context.federation, dc)
    delete_objects(kube, (each for each in objects if get_ref(each) not in (namespace, ACCOUNT)))
    if own_namespaces.delete_if_unused(context, dc.name, SITES_NAMESPACE):
        hint = f"if GitOps creates namespace {SITES_NAMESPACE} again, remove it from git first"
        context.wait(TASK, dc.name, lambda: f"{namespace} not deleted yet" if kube.get(namespace) else "", hint=hint)
    kube.delete(ACCOUNT)


def _plan_removal(context: Context) -> tuple[Change, ...]:
    return tuple(Change("delete", f"namespace {SITES_NAMESPACE}", dc.name) for dc in find_unwanted(context))


def _remove_unwanted(context: Context) -> None:
    context.each(partial(remove, context), find_unwanted(context))


REMOVAL = Step("hubs", f"removed namespace {SITES_NAMESPACE}", _plan_removal, _remove_unwanted, expected_s=8)
