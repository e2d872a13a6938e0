"""Check the clusters for ServiceExports, install their controllers, and verify the result.

``prepare`` checks that the clusters can run the controller, before anything changes. ``STEP`` installs and updates the
controllers and their DNS servers. The step of the exposures then adds the shared proxies.

Controllers read from each other through those proxies, like any exported Service. So ``VERIFICATION`` needs no team's
export to verify the exchange, the names in DNS, and the isolation of namespaces.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ConflictError, ForbiddenError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import create_namespace, get_name, get_value, kubectl, parse_version
from meshkit.base.model.changes import Change
from meshkit.base.model.exposure import (
    CONTROLLER,
    NONE,
    OWN_ZONE,
    SHARED_NAMESPACE,
    STANDARD_ZONE,
    Place,
    SharedExposure,
    list_shared_places,
)
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.admitted_workloads import is_admitted_as
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.procedures import Step
from meshkit.clusters.programs.pod_program import Program
from meshkit.clusters.protected_objects import CRD, is_managed
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_forwarding
from meshkit.mesh.federation.dns.dns_zones import EXPORTS_SERVER
from meshkit.mesh.federation.mesh_manifests import get_ref
from meshkit.services.exports import export_objects, export_reader, export_removal, export_zones
from meshkit.services.exports.export_objects import COMPONENT, GROUP, VERSIONS
from meshkit.services.exports.pod import import_writer
from meshkit.services.exports.pod.export_documents import IMPORT_FAILED
from meshkit.services.expose import exposure_verification, proxy_installation, proxy_objects, proxy_status
from meshkit.services.expose.planning.exposure_objects import is_current
from meshkit.services.expose.pod.proxy_names import IMPORT_LABEL
from meshkit.services.expose.pod.proxy_view import is_within

MIN_VERSION = (1, 30)
"""The first version of Kubernetes with ValidatingAdmissionPolicies."""

GKE_IMPORTS = Ref(CRD, "serviceimports.net.gke.io")


def prepare(context: Context) -> Context:
    """Return a context with a zone that all clusters can use, or raise UsageError. Skip unreachable clusters."""
    federation = context.federation
    if not federation.service_exports:
        return context
    proxy_installation.check_shared_namespace(federation)
    has_gke, errors = context.try_each(partial(_check, context))
    context.raise_errors(
        {name: each for name, each in errors.items() if not isinstance(each, UnreachableError)}, len(context.clusters)
    )
    taken = [name for name, is_taken in has_gke.items() if is_taken]
    if not taken or federation.zone != STANDARD_ZONE:
        return context
    text = f"GKE's multi-cluster Services use the zone {STANDARD_ZONE}"
    stored = context.state.identity()
    if federation.export_zone or (stored and stored.federation.service_exports):
        hint = f"turn them off, or move all callers to another zone with 'exportZone: {OWN_ZONE}' in mesh.yaml"
        raise UsageError(text, hint, scope=taken[0])
    context.observe(Note(f"{text}, so exported Services get names under {OWN_ZONE}", taken[0]))
    return replace(context, federation=replace(federation, export_zone=OWN_ZONE))


def _check(context: Context, dc: Datacenter) -> bool:
    """Raise UsageError unless a cluster is suitable. Return whether it has GKE's own multi-cluster Services."""
    kube = context.kube[dc.name]
    if (parse_version(version := kube.version()) or MIN_VERSION) < MIN_VERSION:
        text = (
            f"ServiceExports need Kubernetes {'.'.join(map(str, MIN_VERSION))} or later, but the cluster has {version}"
        )
        raise UsageError(text, "upgrade the cluster, or use meshkit expose", scope=dc.name)
    for account, binding in _find_writers(kube):
        raise UsageError(
            f"another controller of {GROUP} is installed: ServiceAccount {account} may write ServiceImports",
            f"uninstall it, or use meshkit expose. Show its rights: "
            f"{kubectl(dc.context)} describe clusterrolebinding {binding}",
            scope=dc.name,
        )
    _check_definitions(kube, dc)
    _warn_of_own_addresses(context, dc)
    return kube.get(GKE_IMPORTS) is not None


def _warn_of_own_addresses(context: Context, dc: Datacenter) -> None:
    """Warn of ranges with which a team could export the pods of other teams."""
    owners = dict(_list_addresses(context.kube[dc.name])) if dc.export_endpoints else {}
    for namespace, ranges in dc.export_endpoints.items():
        if address := next((each for each in owners if is_within(each, ranges)), None):
            text = (
                f"warning: exportEndpoints lets namespace {namespace} export {address}, which belongs to "
                f"{owners[address]}; keep pods, Services and nodes out of the ranges"
            )
            context.observe(Note(text, dc.name))


def _list_addresses(kube: Kube) -> Iterator[tuple[str, str]]:
    """Yield the cluster's own addresses that the user may read, with the kinds of their objects."""
    with suppress(ForbiddenError):
        for service in kube.list("Service", only=("spec.clusterIP",)):
            yield get_value(service, "spec.clusterIP") or "", "a Service"
        for pod in kube.list("Pod", only=("status.podIP", "status.hostIP")):
            yield get_value(pod, "status.podIP") or "", "a pod"
            yield get_value(pod, "status.hostIP") or "", "a node"


def _check_definitions(kube: Kube, dc: Datacenter) -> None:
    existing = {kind: found for kind, ref in export_objects.DEFINITIONS.items() if (found := kube.get(ref))}
    for found in existing.values():
        if missing := set(VERSIONS) - {each["name"] for each in found["spec"]["versions"] if each["served"]}:
            text = f"the existing CRD {get_name(found)} doesn't serve {min(missing)}, and meshkit doesn't overwrite it"
            raise UsageError(text, "install the CRDs of mcs-api 0.5 or later", scope=dc.name)
    if "ServiceImport" in existing and (others := kube.list_metadata("ServiceImport", selector=f"!{IMPORT_LABEL}")):
        raise UsageError(
            f"another controller of {GROUP} has created ServiceImport {others[0]['namespace']}/{others[0]['name']}",
            f"uninstall it, and delete its imports. List them: "
            f"{kubectl(dc.context)} get serviceimports -A -l '!{IMPORT_LABEL}'",
            scope=dc.name,
        )


def _find_writers(kube: Kube) -> Iterator[tuple[str, str]]:
    """Yield other accounts whose roles name the right to create ServiceImports, with their bindings."""
    roles = {
        get_name(role)
        for role in kube.list("ClusterRole")
        if not is_managed(role["metadata"]) and any(map(_can_create_imports, role.get("rules") or ()))
    }
    for binding in kube.list("ClusterRoleBinding"):
        for subject in binding.get("subjects") or ():
            if binding["roleRef"]["name"] in roles and subject["kind"] == "ServiceAccount":
                yield f"{subject['namespace']}/{subject['name']}", get_name(binding)


def _can_create_imports(rule: Manifest) -> bool:
    if GROUP not in rule.get("apiGroups", ()):
        return False
    return bool({"serviceimports", "*"} & set(rule["resources"]) and {"create", "*"} & set(rule["verbs"]))


TASK = "controllers"


def plan(context: Context) -> tuple[Change, ...]:
    """Return the changes. Raise UsageError if one would overwrite an object of the user."""

    def find_changes(dc: Datacenter) -> list[Change]:
        changes = [
            Change("update" if exists else "create", str(get_ref(each)), dc.name)
            for each, exists in _compare(context, dc)
        ]
        outdated = export_zones.find_outdated(context, dc, context.federation.zone)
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
        *export_objects.create_definitions(),
        proxy_objects.create_controller_settings(context.federation, dc),
        *export_objects.create_all(context.federation, dc),
    ]
    return find_outdated(context, dc, wanted, export_objects.PROGRAM)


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
    proxy_installation.add_to_index(context, dc, list_shared_places([dc.name]))
    for manifest, _ in list(_compare(context, dc)):
        kube.apply(manifest)
    export_zones.forward(context, dc, zone)
    if zone == NONE:
        export_removal.delete_objects(kube, export_objects.create_dns_server(context.federation, dc))

    def pending() -> str:
        for name in (CONTROLLER,) if zone == NONE else (CONTROLLER, EXPORTS_SERVER):
            if reason := get_unready_reason(kube.get(Ref("Deployment", name, SHARED_NAMESPACE)), "pod"):
                return f"{name}: {reason}"
        return ""

    there = context.limit_to(replace(dc, namespace=SHARED_NAMESPACE))
    hint = f"read the logs: {kubectl(dc.context, SHARED_NAMESPACE)} logs -l {COMPONENT} --prefix"
    there.wait(TASK, dc.name, pending, hint=hint, pods={dc.name: COMPONENT})


VERIFICATION_TASK = "exports"


def _verify_all(context: Context) -> None:
    """Wait until each cluster has the exports of all others, and can call its controller by name."""
    tested = context.each(partial(_verify, context))
    exposure_verification.examine_isolation(context, list(tested.values()))


VERIFICATION = Step(
    name=VERIFICATION_TASK,
    result="all clusters follow ServiceExports",
    plan=lambda _: (Change("verify", "the exchange of ServiceExports, their names and their isolation"),),
    act=_verify_all,
    expected_s=30,
)


def _verify(context: Context, dc: Datacenter) -> SharedExposure:
    """Verify a cluster, and return the exposure of its controller with only the local caller."""
    place = Place(dc.name, SHARED_NAMESPACE)
    own = next(each for each in context.federation.controllers if place in each.servers)
    context.wait(VERIFICATION_TASK, dc.name, partial(_find_silent, context, dc), hint="find the cause: meshkit check")
    if context.federation.zone != NONE:
        found = export_zones.read(context, dc, context.federation.zone)
        call = partial(_call, context, place, own)
        dns_forwarding.check_obstacles(context, VERIFICATION_TASK, dc, found, call)
        if call() and not export_zones.report_commands(context, dc, found, enabled=True):
            context.wait(VERIFICATION_TASK, dc.name, call, hint=dns_forwarding.create_timeout_hint(dc, found))
    return replace(own, callers=(place,)).with_listeners(export_reader.read_state(context, dc).listeners.by_key)


def _find_silent(context: Context, dc: Datacenter) -> str:
    state = export_reader.read_state(context, dc)
    refused = {each.export for each in state.problems if each.reason == IMPORT_FAILED}
    for controller in (each for each in context.federation.controllers if each.full_name in refused):
        _check_admission(context, dc, controller)
    silent = {each.export for each in state.problems}
    for each in context.federation.controllers:
        if each.datacenters[0] not in state.entries or each.full_name in silent:
            return f"exports of {each.datacenters[0]} not received yet"
    return ""


def _check_admission(context: Context, dc: Datacenter, exposure: SharedExposure) -> None:
    """Raise the cluster's error if it still refuses an import's Service. The controller's report may be outdated."""
    for service in import_writer.create_services(exposure):
        with suppress(ConflictError):
            context.kube[dc.name].validate(service)


def _call(context: Context, place: Place, exposure: SharedExposure) -> str:
    """Return why a proxy's request or its own test of the name fails, or an empty string."""
    (key,) = exposure.list_keys()
    answer = proxy_status.send_request(context, place, key, "/ready")
    failures = (page["name_failures"].get(key) for page in proxy_status.read_pods(context, place).values())
    error = answer["error"] or next(filter(None, failures), "")
    return f"can't call {exposure.dns_name} yet: {error}" if error else ""
