"""Check that the clusters can run the controller of ServiceExports, before anything changes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

from meshkit.base.errors import ForbiddenError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_name, get_value, kubectl, parse_version
from meshkit.base.model.exposure import OWN_ZONE, STANDARD_ZONE
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.clusters.protected_objects import CRD, is_managed
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import definitions
from meshkit.services.exports.definitions import GROUP, VERSIONS
from meshkit.services.expose import proxies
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
    proxies.check_shared_namespace(federation)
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
    existing = {kind: found for kind, ref in definitions.REFS.items() if (found := kube.get(ref))}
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
