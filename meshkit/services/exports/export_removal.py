"""Remove the controller of ServiceExports and all that it has created. Teams' ServiceExports stay."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from meshkit.base.events import Note
from meshkit.base.model.changes import Change, Deletion
from meshkit.base.model.exposure import CONTROLLER, NONE, SHARED_NAMESPACE, Place
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import deletion_plans, own_namespaces
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.procedures import Step
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.protected_objects import CRD, is_managed
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_manifests import get_ref
from meshkit.services.exports import export_objects, export_zones
from meshkit.services.exports.export_objects import COMPONENT
from meshkit.services.exports.pod.export_reconciler import Condition, create_status
from meshkit.services.expose import proxy_installation
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL
from meshkit.services.expose.proxy_config import find_places

TASK = "controllers"
TURNED_OFF = Condition(
    "Ready", is_true=False, reason="Pending", message="the cluster has no controller of ServiceExports"
)


def is_installed(context: Context, dc: Datacenter) -> bool:
    """Return whether a cluster may have objects for ServiceExports."""
    place = Place(dc.name, SHARED_NAMESPACE)
    return place not in find_places(context.federation.exposures) and place in proxy_installation.read_index(
        context, dc
    )


def find_unwanted(context: Context) -> list[Datacenter]:
    """Return the reachable datacenters that still have a controller, although ServiceExports are off."""
    if context.federation.service_exports:
        return []
    found, _ = context.try_each(partial(is_installed, context))
    return [dc for dc in context.clusters if found.get(dc.name)]


def list_deletions(context: Context, datacenters: Iterable[Datacenter]) -> list[Deletion]:
    """Return the deletions that ``remove`` needs an approval for. Skip unreachable clusters."""

    def find(dc: Datacenter) -> Iterator[Deletion]:
        if is_installed(context, dc):
            for ref in _list_own_definitions(context.kube[dc.name]).values():
                yield Deletion(dc.name, CRD, ref.name, why="unless you have such objects")
            yield from own_namespaces.plan_deletion(context, dc.name, SHARED_NAMESPACE)

    return deletion_plans.collect(context, find, datacenters)


def remove(context: Context, dc: Datacenter) -> None:
    """Remove everything for ServiceExports from a cluster, without Consul."""
    if not is_installed(context, dc):
        return
    kube = context.kube[dc.name]
    federation = context.federation
    if federation.zone != NONE and (found := export_zones.read(context, dc, federation.zone)).state == "manual":
        export_zones.report_commands(context, dc, found, enabled=False)
    export_zones.forward(context, dc, NONE)
    objects = [*export_objects.create_controller(federation, dc), *export_objects.create_dns_server(federation, dc)]
    delete_objects(kube, (each for each in objects if each["kind"] == "Deployment"))
    context.wait(
        TASK,
        dc.name,
        lambda: (
            "controller not ended yet"
            if kube.list("Pod", SHARED_NAMESPACE, selector=f"{COMPONENT}={CONTROLLER}")
            else ""
        ),
        hint=f"if GitOps creates the objects in namespace {SHARED_NAMESPACE} again, remove them from git first",
    )
    _delete_imports(kube)
    _reset_exports(kube)
    proxy_installation.uninstall(context, Place(dc.name, SHARED_NAMESPACE))
    _remove_roles_of_teams(kube)
    delete_objects(kube, objects)
    _delete_definitions(context, dc)
    if own_namespaces.delete_if_unused(context, dc.name, SHARED_NAMESPACE):
        ref = Ref("Namespace", SHARED_NAMESPACE)
        context.wait(TASK, dc.name, lambda: f"{ref} not deleted yet" if kube.get(ref) else "")


def delete_objects(kube: Kube, manifests: Iterable[Manifest]) -> None:
    """Delete those of the objects that meshkit has created, in reverse order."""
    for ref in reversed(list(map(get_ref, manifests))):
        if (found := kube.get(ref)) and is_managed(found["metadata"]):
            kube.delete(ref)


def _plan(context: Context) -> tuple[Change, ...]:
    return tuple(
        Change("delete", "the controller of ServiceExports, and all imports", dc.name) for dc in find_unwanted(context)
    )


def _act(context: Context) -> None:
    context.each(partial(remove, context))


STEP = Step(name=TASK, result="removed the controllers of ServiceExports", plan=_plan, act=_act, expected_s=30)


def _delete_imports(kube: Kube) -> None:
    """Delete the imports, except their Services, which go with the proxies."""
    kinds = ["ServiceImport"] if kube.get(export_objects.DEFINITIONS["ServiceImport"]) else []
    for kind in (*kinds, "EndpointSlice"):
        listed = kube.list_metadata(kind, selector=IMPORT_LABEL)
        refs = [Ref(kind, each["name"], each["namespace"]) for each in listed if is_managed(each)]
        call_each(kube.delete, refs, limit=4)


def _reset_exports(kube: Kube) -> None:
    """Replace the conditions of the teams' exports, which would otherwise stay ready."""
    if kube.get(export_objects.DEFINITIONS["ServiceExport"]):
        now = kube.clock().timestamp()
        for export in kube.list("ServiceExport"):
            status = create_status(export, [TURNED_OFF], now)
            kube.patch(get_ref(export | {"kind": "ServiceExport"}), {"status": status}, subresource="status")


def _remove_roles_of_teams(kube: Kube) -> None:
    """Delete the teams' rights. While they have exports to delete, let the rights end with the CRD instead."""
    definition = kube.get(export_objects.DEFINITIONS["ServiceExport"])
    if not definition or not kube.list_metadata("ServiceExport"):
        delete_objects(kube, export_objects.create_for_teams())
        return
    for ref in map(get_ref, export_objects.create_for_teams()):
        if kube.get(ref):
            kube.patch(ref, {"metadata": {"ownerReferences": [pod_specs.create_owner_reference(definition)]}})


def _list_own_definitions(kube: Kube) -> dict[str, Ref]:
    return {
        kind: ref
        for kind, ref in export_objects.DEFINITIONS.items()
        if (found := kube.get(ref)) and is_managed(found["metadata"])
    }


def _delete_definitions(context: Context, dc: Datacenter) -> None:
    kube = context.kube[dc.name]
    for kind, ref in _list_own_definitions(kube).items():
        if kube.list_metadata(kind):
            context.observe(Note(f"keeping CRD {ref.name}, because the cluster has {kind}s", dc.name))
        else:
            kube.delete(ref)
