"""Find the Ingresses and load balancers that send requests to a Service."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.base.kubernetes import get_name, get_value
from meshkit.clusters.backends.client_protocols import Manifest

CLOUD_CLASSES = ("alb", "gce", "azure")
"""Words in the usual class names of the clouds' Ingresses, as in gce-internal and azure/application-gateway."""

CLOUD_ANNOTATIONS = ("alb.ingress.kubernetes.io/", "appgw.ingress.kubernetes.io/", "alb.networking.azure.io/")
"""Prefixes that show a cloud's controller, whatever the name of its class."""


def find_ingresses(objects: Iterable[Manifest], service: str) -> list[Manifest]:
    """Return the Ingresses that have a Service as a backend."""
    return [each for each in objects if each["kind"] == "Ingress" and service in _list_backends(each)]


def is_from_cloud(ingress: Manifest, platform: str) -> bool:
    """Return whether a cloud's load balancer serves an Ingress. Its connections come from no pod."""
    annotations = ingress["metadata"].get("annotations") or {}
    name = str(annotations.get("kubernetes.io/ingress.class") or get_value(ingress, "spec.ingressClassName") or "")
    if not name and platform == "gke":  # GKE's controller serves Ingresses without a class
        return True
    has_word = any(word in CLOUD_CLASSES for word in name.replace("/", "-").split("-"))
    return has_word or any(key.startswith(CLOUD_ANNOTATIONS) for key in annotations)


def describe_outside_access(service: Manifest, objects: Iterable[Manifest], platform: str) -> str:
    """Return why a Service gets connections from addresses outside the cluster, or an empty string."""
    kind = get_value(service, "spec.type")
    if kind in ("LoadBalancer", "NodePort"):
        return f"has the type {kind}"
    if get_value(service, "spec.externalIPs"):
        return "has external IPs"
    for each in find_ingresses(objects, get_name(service)):
        if is_from_cloud(each, platform):
            return f"is a backend of the cloud's Ingress {get_name(each)}"
    return ""


def _list_backends(ingress: Manifest) -> Iterator[str | None]:
    yield get_value(ingress, "spec.defaultBackend.service.name")
    for rule in get_value(ingress, "spec.rules") or ():
        for path in get_value(rule, "http.paths") or ():
            yield get_value(path, "backend.service.name")
