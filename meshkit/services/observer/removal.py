"""Remove the observer, the two roles, and their bindings in meshkit's own namespaces."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.observer_protocol import NAMESPACE, ON_CALL, TEAM
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.procedures import Step
from meshkit.clusters.protected_objects import is_managed
from meshkit.mesh.federation.context import Context
from meshkit.services.exports.manifests import get_ref
from meshkit.services.exports.removal import delete_objects
from meshkit.services.observer import credentials, workloads

TASK = "observers"


def is_installed(context: Context, dc: Datacenter) -> bool:
    """Return whether a cluster may have objects of this federation's observer."""
    found = context.kube[dc.name].get(_get_marker(dc))
    return found is not None and is_managed(found["metadata"])


def find_unwanted(context: Context) -> list[Datacenter]:
    """Return the reachable datacenters that still have an observer, although it is off."""
    if context.federation.observer:
        return []
    found, _ = context.try_each(partial(is_installed, context))
    return [dc for dc in context.clusters if found.get(dc.name)]


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return the deletions that ``remove`` needs an approval for. Skip unreachable clusters."""

    def find(dc: Datacenter) -> list[Deletion]:
        return own_namespaces.plan_deletion(context, dc.name, NAMESPACE) if is_installed(context, dc) else []

    return deletion_plans.collect(context, find, datacenters)


def remove(context: Context, dc: Datacenter) -> None:
    """Remove the observer from a cluster, without Consul."""
    if not is_installed(context, dc):
        return
    kube = context.kube[dc.name]
    namespace = Ref("Namespace", NAMESPACE)
    objects = workloads.create_all(replace(context.federation, service_exports=True), dc)
    delete_objects(kube, (each for each in objects if get_ref(each) not in (namespace, _get_marker(dc))))
    kube.delete(credentials.SECRET)
    for name in (NAMESPACE, SHARED_NAMESPACE, dc.namespace):
        _delete_bindings(kube, name)
    if own_namespaces.delete_if_unused(context, dc.name, NAMESPACE):
        hint = f"if GitOps creates namespace {NAMESPACE} again, remove it from git first"
        context.wait(TASK, dc.name, lambda: f"{namespace} not deleted yet" if kube.get(namespace) else "", hint=hint)
    kube.delete(_get_marker(dc))


def _get_marker(dc: Datacenter) -> Ref:
    """Return the object that is created before all rights, and deleted last."""
    return Ref("Role", TEAM, dc.namespace)


def _delete_bindings(kube: Kube, namespace: str) -> None:
    """Delete the bindings of the two Roles, which would otherwise keep meshkit from deleting their namespace."""
    for each in kube.list("RoleBinding", namespace):
        if each["roleRef"]["kind"] == "Role" and each["roleRef"]["name"] in (ON_CALL, TEAM):
            kube.delete(Ref("RoleBinding", each["metadata"]["name"], namespace))


def _plan(context: Context) -> tuple[Change, ...]:
    text = f"the observer, and the roles {ON_CALL} and {TEAM}"
    return tuple(Change("delete", text, dc.name) for dc in find_unwanted(context))


def _act(context: Context) -> None:
    credentials.revoke(context)
    context.each(partial(remove, context))


STEP = Step(name=TASK, result="removed the observers", plan=_plan, act=_act, expected_s=15)
