"""Find the proxy or the mesh gateway that closes connections at one of its limits."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name, is_ready, kubectl
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.engine.cause import Conclusion, fill_placeholders
from meshkit.diagnosis.trace.exposed.causes.proxies import LOGS
from meshkit.diagnosis.trace.exposed.collect import namespaces
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.exposed.follow_ups.subject import Subject
from meshkit.mesh.consul import envoy_admin

LIMITS = frozenset({"proxies_connection_limit", "proxies_memory_limit"})


def explain_proxies(subject: Subject) -> Conclusion | None:
    """Read the proxies again, because their agents notice a refusal only at their next reading of Envoy's counters."""
    path = subject.evidence.path
    sides = namespaces.read_places(subject.context, (path.caller, path.server))
    current = replace(subject.evidence, source=sides[path.caller], destination=sides[path.server])
    return next((Conclusion(each.text, each.fix) for each in find_causes(current) if each.code in LIMITS), None)


def explain_gateways(subject: Subject) -> Conclusion:
    """Return the limit at which a gateway on the path has refused connections."""
    for datacenter, pods in subject.evidence.gateway_pods.items():
        for pod in filter(is_ready, pods):
            if refusal := _read_refusal(subject.context.kube[datacenter], pod):
                text = f"since its start, pod {get_name(pod)} in {datacenter} has {refusal}"
                return Conclusion(text, f"run more mesh gateways in {datacenter}, with --gateways")
    command = fill_placeholders(LOGS, {"kubectl": kubectl(subject.side.context, subject.side.place.namespace)})
    return Conclusion("meshkit found no Envoy at a limit", f"find the closed connection in the proxies' log: {command}")


def _read_refusal(kube: Kube, pod: Manifest) -> str:
    paths = (envoy_admin.REFUSAL_STATS, envoy_admin.CLUSTERS)
    stats, clusters = kube.loopback_get(get_name(pod), pod["metadata"]["namespace"], envoy_admin.ADMIN_PORT, paths)
    try:
        return next(
            envoy_admin.describe_refusals(envoy_admin.parse_counters(stats), envoy_admin.parse_document(clusters)), ""
        )
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise MeshkitError(f"can't read the response of pod {get_name(pod)}") from error
