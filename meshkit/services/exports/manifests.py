"""Create and name the objects that ServiceExports need in addition to the proxies."""

from __future__ import annotations

from typing import Any

from meshkit.base.kubernetes import MANAGED
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.mesh.federation.dns.zone import EXPORTS_SERVER

DNS_SERVER = EXPORTS_SERVER
COMPONENT = "meshkit.dev/exports"
"""The label of the pods of the controller and the DNS server. Its value is their Deployment."""


def create_object(kind: str, name: str, namespace: str = SHARED_NAMESPACE, **body: Any) -> Manifest:
    """Return an object with meshkit's label. Objects of the whole cluster have an empty namespace."""
    metadata: Manifest = {"name": name, "labels": dict(MANAGED)}
    if namespace:
        metadata["namespace"] = namespace
    return {"apiVersion": KINDS[kind][0], "kind": kind, "metadata": metadata, **body}


def get_ref(manifest: Manifest) -> Ref:
    """Return the reference to an object."""
    return Ref(manifest["kind"], manifest["metadata"]["name"], manifest["metadata"].get("namespace", ""))
