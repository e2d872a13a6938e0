"""Create a StatefulSet with its headless Service, for benchmarks and integration tests."""

from __future__ import annotations

from typing import Literal

from meshkit.clusters.backends.client_protocols import Manifest


def create_members(
    name: str,
    replicas: int | str,
    pod: Manifest,
    port: Manifest | None = None,
    *,
    policy: Literal["Parallel", "OrderedReady"] = "Parallel",
) -> tuple[Manifest, Manifest]:
    """Return the Service and the StatefulSet, without a namespace. ``replicas`` can be a template's placeholder."""
    labels = {"app": name}
    service: Manifest = {"clusterIP": "None", "selector": labels}
    if port:
        service["ports"] = [port]
    stateful_set = {
        "serviceName": name,
        "replicas": replicas,
        "podManagementPolicy": policy,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
    }
    return (
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": stateful_set},
    )
