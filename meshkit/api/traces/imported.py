"""Find the imported Service at which a trace from a workload ends."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.engine.result import Diagnosis, PathService
from meshkit.diagnosis.trace.exposed.collect import imports
from meshkit.diagnosis.trace.exposed.names import parse_host
from meshkit.diagnosis.trace.plain.arguments import ObjectName, Target
from meshkit.diagnosis.trace.plain.collect.backends import CLUSTER_NAME

UNKNOWN_NAME = "dns_name_unknown"


def find_by_name(clusters: Mapping[str, Kube], source: ObjectName, target: Target | ObjectName) -> PathService | None:
    """Return the Service in a name that meshkit's DNS server for exports answers, if the cluster has one."""
    if not isinstance(target, Target) or not (host := parse_host(target.host)).is_full:
        return None
    service = PathService(source.cluster, host.namespace, name=host.name, port=target.port, member=host.member)
    return service if imports.has_controller(clusters[service.context], service) else None


def find_on_path(
    clusters: Mapping[str, Kube], source: ObjectName, target: Target | ObjectName, near: Diagnosis
) -> PathService | None:
    """Return the first imported Service that a trace has passed, or that it has failed to resolve."""
    candidates = near.services or _guess_deleted(source, target, near)
    return next((each for each in candidates if imports.is_import(clusters[each.context], each)), None)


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
