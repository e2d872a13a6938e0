"""Make a chart's Service select meshkit's proxies, and add a second Service for its pods.

A post-renderer does this, so that each revision and each rollback contains the change.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from meshkit.base.kubernetes import get_labels, get_name, get_value
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.clusters.backends.base.kube import Kube, Manifest, Ref
from meshkit.deploy import rendered_objects

Routes = Mapping[str, Mapping[str, int]]
"""The proxies' port by the name of a Service and the number of its port."""

SUFFIX = "-pods"
PODS_LABEL = "meshkit.dev/pods-of"
"""The label that only the Service for the pods has. Its value is the name of the chart's Service."""


def route(objects: Sequence[Manifest], routes: Routes) -> list[Manifest]:
    """Return the objects as the post-renderer changes them."""
    changed = list(objects)
    for name, service in rendered_objects.get_services(objects).items():
        if name in routes:
            ports = [each | {"targetPort": routes[name][str(each["port"])]} for each in service["spec"]["ports"]]
            changed.remove(service)
            changed += [
                create_pods_service(service),
                service | {"spec": service["spec"] | {"selector": PROXY_LABELS, "ports": ports}},
            ]
    return changed


def create_pods_service(service: Manifest) -> Manifest:
    """Return the Service from which the proxies learn the pods. It gets no load balancer and no annotations."""
    name = get_name(service)
    metadata = {key: value for key, value in service["metadata"].items() if key == "namespace"}
    ports = [{key: value for key, value in each.items() if key != "nodePort"} for each in service["spec"]["ports"]]
    spec = {"selector": service["spec"]["selector"], "ports": ports}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata | {"labels": get_labels(service) | {PODS_LABEL: name}, "name": name + SUFFIX},
        "spec": spec,
    }


def is_routed(service: Manifest) -> bool:
    """Return whether a Service selects the proxies."""
    return bool(get_value(service, "spec.selector") == PROXY_LABELS)


def find_routes(objects: Iterable[Manifest]) -> Routes:
    """Return the routes that the post-renderer has applied."""
    services = rendered_objects.get_services(objects).items()
    return {
        name: {str(port["port"]): port["targetPort"] for port in each["spec"]["ports"]}
        for name, each in services
        if is_routed(each)
    }


def has_proxies(kube: Kube, namespace: str) -> bool:
    """Return whether a namespace has the proxies that routed Services select."""
    return bool(kube.list_metadata("Deployment", namespace, selector=",".join(PROXY_LABELS)))


def restore(kube: Kube, namespace: str) -> None:
    """Make the charts' Services of a namespace select their pods again, so that they work without proxies."""
    services = {each["metadata"]["name"]: each for each in kube.list("Service", namespace)}
    for name, service in services.items():
        if is_routed(service) and (pods := services.get(name + SUFFIX)):
            spec = {"selector": dict.fromkeys(PROXY_LABELS) | pods["spec"]["selector"], "ports": pods["spec"]["ports"]}
            kube.patch(Ref("Service", name, namespace), {"spec": spec})
