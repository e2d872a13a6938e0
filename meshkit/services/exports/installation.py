"""Install and update the controllers of ServiceExports. The step of the exposures then adds the shared proxies."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import create_namespace, kubectl
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import CONTROLLER, NONE, SHARED_NAMESPACE, list_shared_places
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.admitted_workloads import is_admitted_as
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.clusters.programs.pod_program import Program
from meshkit.clusters.protected_objects import CRD, is_managed
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import definitions, removal, workloads, zones
from meshkit.services.exports.manifests import COMPONENT, DNS_SERVER, get_ref
from meshkit.services.expose import proxy_index, proxy_objects
from meshkit.services.expose.planning.objects import is_current

TASK = "controllers"


def plan(context: Context) -> tuple[Change, ...]:
    """Return the changes. Raise UsageError if one would overwrite an object of the user."""

    def find_changes(dc: Datacenter) -> list[Change]:
        changes = [
            Change("update" if exists else "create", str(get_ref(each)), dc.name)
            for each, exists in _compare(context, dc)
        ]
        outdated = zones.find_outdated(context, dc, context.federation.zone)
        return [
            *changes,
            *(Change("update", f"the zone {each.zone.domain} in {each.name}", dc.name) for each in outdated),
        ]

    changes = [change for found in context.each(find_changes).values() for change in found]
    return (*changes, Change("verify", "pods of the controllers"))


def act(context: Context) -> None:
    """Bring the controllers and their DNS servers to the desired state, and wait until they are ready."""
    context.each(partial(_install, context))


STEP = Step(name=TASK, result="the controllers of ServiceExports are ready", plan=plan, act=act, expected_s=10)


def _compare(context: Context, dc: Datacenter) -> Iterator[tuple[Manifest, bool]]:
    wanted = [
        create_namespace(SHARED_NAMESPACE),
        *definitions.create_all(),
        proxy_objects.create_controller_settings(context.federation, dc),
        *workloads.create_all(context.federation, dc),
    ]
    return find_outdated(context, dc, wanted, workloads.PROGRAM)


def find_outdated(
    context: Context, dc: Datacenter, wanted: Sequence[Manifest], program: Program
) -> Iterator[tuple[Manifest, bool]]:
    """Yield the objects to write, and whether they exist. The user's own namespace and CRDs stay as they are."""
    existing = call_each(context.kube[dc.name].get, list(map(get_ref, wanted)), limit=4)
    for each, found in zip(wanted, existing, strict=True):
        manifest = program.keep_stored_archive(each, found)
        if found and not is_managed(found["metadata"]):
            if manifest["kind"] not in ("Namespace", CRD):
                text = f"{get_ref(manifest)} already exists, and meshkit did not create it"
                raise UsageError(text, "rename or delete it", scope=dc.name)
        elif not is_current(manifest, found) and not is_admitted_as(context.kube[dc.name], manifest, found):
            yield manifest, found is not None


def _install(context: Context, dc: Datacenter) -> None:
    kube = context.kube[dc.name]
    zone = context.federation.zone
    proxy_index.add(context, dc, list_shared_places([dc.name]))
    for manifest, _ in list(_compare(context, dc)):
        kube.apply(manifest)
    zones.forward(context, dc, zone)
    if zone == NONE:
        removal.delete_objects(kube, workloads.create_dns_server(context.federation, dc))

    def pending() -> str:
        for name in (CONTROLLER,) if zone == NONE else (CONTROLLER, DNS_SERVER):
            if reason := get_unready_reason(kube.get(Ref("Deployment", name, SHARED_NAMESPACE)), "pod"):
                return f"{name}: {reason}"
        return ""

    there = context.limit_to(replace(dc, namespace=SHARED_NAMESPACE))
    hint = f"read the logs: {kubectl(dc.context, SHARED_NAMESPACE)} logs -l {COMPONENT} --prefix"
    there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: COMPONENT})
