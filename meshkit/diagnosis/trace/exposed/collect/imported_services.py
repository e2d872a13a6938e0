"""Find the imported Service at which a trace from a workload ends, without access to its federation.

A plain trace takes meshkit's proxies for the destination. The Service's selector, the proxies' ConfigMap and the
controller's ServiceImport show that the path continues behind them. If the name doesn't resolve, the Service may
have been deleted, so the name itself gives the candidates.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress

from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.protected_objects import is_managed
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, PathService
from meshkit.diagnosis.trace.exposed.exposed_path import parse_host
from meshkit.diagnosis.trace.plain.collect.service_backends import CLUSTER_NAME
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target
from meshkit.services.expose.planning.exposure_objects import is_own, is_own_service
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, POD_LABELS, PROXY
from meshkit.services.expose.pod.proxy_view import Import


def is_import(kube: Kube, service: PathService) -> bool:
    """Return whether a Service leads to the proxies. For a deleted Service, return whether they still expect it."""
    try:
        found = kube.get(Ref("Service", service.name, service.namespace))
    except MeshkitError:
        return False  # the trace has already reported that it can't read the Service
    if found is None:
        return bool(read_imports(kube, service))
    selector = found["spec"].get("selector") or {}
    has_wrong_selector = is_own(found) and POD_LABELS.items() < selector.items()
    return service.name != PROXY and (is_own_service(found) or has_wrong_selector or selector == POD_LABELS)


def _has_controller(kube: Kube, service: PathService) -> bool:
    """Return whether meshkit's controller has imported a Service, or would do that. Other products use its zone too."""
    for ref in (Ref("ServiceImport", service.name, service.namespace), Ref("Service", CONTROLLER, SHARED_NAMESPACE)):
        with suppress(MeshkitError):
            if found := kube.get(ref):
                return is_managed(found["metadata"])
    return False


def read_imports(kube: Kube, service: PathService) -> list[Import]:
    """Return the Service's ports in the proxies' configuration, or nothing if that can't be read."""
    with suppress(MeshkitError, LookupError, TypeError, ValueError):
        document = kube.get(Ref("ConfigMap", PROXY, service.namespace)) or {}
        ports: list[Import] = json.loads(document["data"][CONFIG_KEY])["imports"]
        return [each for each in ports if service.name in (each["service"], each["hostname"].rpartition(".")[2])]
    return []


UNKNOWN_NAME = "dns_name_unknown"


def find_by_name(clusters: Mapping[str, Kube], source: ObjectName, target: Target | ObjectName) -> PathService | None:
    """Return the Service in a name that meshkit's DNS server for exports answers, if the cluster has one."""
    service = _parse_export(source, target)
    return service if service and _has_controller(clusters[service.context], service) else None


def find_unresolved_export(source: ObjectName, target: Target | ObjectName, near: Diagnosis) -> PathService | None:
    """Return the Service in the name of an export, if the DNS server has answered without an address."""
    is_unresolved = near.cause and near.cause.code in (UNKNOWN_NAME, "dns_server_error")
    return _parse_export(source, target) if is_unresolved else None


def _parse_export(source: ObjectName, target: Target | ObjectName) -> PathService | None:
    if not isinstance(target, Target) or not (host := parse_host(target.host)).is_full:
        return None
    return PathService(source.cluster, host.namespace, name=host.name, port=target.port, member=host.member)


def find_on_path(
    clusters: Mapping[str, Kube], source: ObjectName, target: Target | ObjectName, near: Diagnosis
) -> PathService | None:
    """Return the first imported Service that a trace has passed, or that it has failed to resolve."""
    candidates = near.services or _guess_deleted(source, target, near)
    return next((each for each in candidates if is_import(clusters[each.context], each)), None)


def list_unknown(source: ObjectName, target: Target | ObjectName, near: Diagnosis) -> list[PathService]:
    """Return the Services that a name may mean, if DNS has answered that it doesn't exist."""
    return list(_guess_deleted(source, target, near)) if near.cause and near.cause.code == UNKNOWN_NAME else []


def _guess_deleted(source: ObjectName, target: Target | ObjectName, near: Diagnosis) -> Iterator[PathService]:
    """Yield the Services that a name would refer to if it resolved."""
    if near.first_broken != "dns" or not isinstance(target, Target):
        return
    first, _, rest = target.host.partition(".")
    for member, name in (("", target.host), (first, rest)):
        if parts := CLUSTER_NAME.fullmatch(name):
            namespace = parts[2] or source.namespace
            yield PathService(source.cluster, namespace, name=parts[1], port=target.port, member=member)
