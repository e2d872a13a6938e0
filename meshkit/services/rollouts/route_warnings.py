"""Describe what stops working when a chart's Service selects the proxies, and what the user can do about it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.base.kubernetes import get_labels, get_name, get_value, is_selected
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy import rendered_objects
from meshkit.deploy.routed_services import PODS_LABEL, SUFFIX
from meshkit.services.rollouts import ingresses

BACKEND_CONFIGS = ("cloud.google.com/backend-config", "beta.cloud.google.com/backend-config")
"""The annotations with which a Service names its BackendConfig on GKE."""


def check_objects(name: str, objects: Sequence[Manifest]) -> Iterator[str]:
    """Yield a warning for each ServiceMonitor and Ingress of a chart that expects the application behind a Service."""
    service = rendered_objects.get_services(objects)[name]
    for each in objects:
        if each["kind"] == "ServiceMonitor" and _is_scraped(service, each):
            yield (
                f"ServiceMonitor {get_name(each)} scrapes Service {name} through the proxies, which mixes the metrics "
                f"of different pods. To scrape only {name}{SUFFIX}, add this label to its selector: "
                f"{PODS_LABEL}: {name}"
            )
    if any(key in BACKEND_CONFIGS for key in service["metadata"].get("annotations") or ()):
        return
    for each in ingresses.find_ingresses(objects, name):
        yield (
            f"Ingress {get_name(each)} reaches Service {name} through the proxies. A cloud's load balancer then can't "
            "use the readiness probe as its health check. Set the health check's path, on GKE with a BackendConfig"
        )


def _is_scraped(service: Manifest, monitor: Manifest) -> bool:
    try:
        return is_selected(get_value(monitor, "spec.selector"), get_labels(service))
    except (AttributeError, KeyError, TypeError):  # the API server reports the invalid selector
        return False
