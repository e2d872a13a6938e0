"""Read the pods behind an exposed port, and the pods of the mesh gateways on its path."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_value
from meshkit.diagnosis.trace.common.pod_reader import list_pods
from meshkit.diagnosis.trace.exposed.collect import connections
from meshkit.diagnosis.trace.exposed.evidence import Application, ExposedEvidence
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.mesh.federation.context import Context


def read_application(context: Context, evidence: ExposedEvidence) -> Application:
    """Return the pods that the exposed Service selects, or the pod of one member."""
    path = evidence.path
    member = path.exposure.pod_hostname
    labels = get_value(evidence.service, "spec.selector") or {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    pods = list_pods(context.kube[path.server.datacenter], path.home.namespace, selector) if selector else []
    return Application(
        pods=[pod for pod in pods if not member or member in _list_names(pod)],
        addresses=connections.read_addresses(context, evidence.destination, [path.key]).get(path.key, []),
    )


def _list_names(pod: Manifest) -> tuple[str, str]:
    """Return the names that a pod can have in a headless Service."""
    return pod["spec"].get("hostname", ""), (get_value(pod, "status.podIP") or "").replace(".", "-")


def read_gateway_pods(context: Context, datacenter: str) -> list[Manifest]:
    """Return the pods of a datacenter's mesh gateway."""
    return list_pods(context.kube[datacenter], context.get_cluster(datacenter).namespace, GATEWAY_SELECTOR)
