"""Read whether the mesh gateways of a datacenter have a route to a service."""

from __future__ import annotations

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import is_ready
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, service_sni
from meshkit.mesh.federation.context import Context


def read_routes(context: Context, datacenter: str, service: str) -> dict[str, set[tuple[str, int]]]:
    """Return the addresses to which each ready gateway pod sends connections for a service."""
    kube = context.kube[datacenter]
    namespace = context.get_cluster(datacenter).namespace
    prefix = service_sni(service, datacenter)
    endpoints = {}
    for pod in kube.list("Pod", namespace, selector=GATEWAY_SELECTOR):
        name = pod["metadata"]["name"]
        if not is_ready(pod) or pod["metadata"].get("deletionTimestamp"):
            continue
        (text,) = kube.loopback_get(name, namespace, envoy_admin.ADMIN_PORT, (envoy_admin.CLUSTERS,))
        try:
            clusters = envoy_admin.parse_clusters(envoy_admin.parse_document(text), {}).values()
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise MeshkitError(f"can't read the response of pod {name}", scope=datacenter) from error
        routes = (cluster for cluster in clusters if cluster.name.startswith(prefix))
        endpoints[name] = {(address, port) for route in routes for address, port, _ in route.endpoints}
    return endpoints
