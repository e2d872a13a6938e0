"""Write a minimal replacement for the official chart, with the same object names and CRDs.

Its injector does nothing, and its CRDs accept any fields. Tests use it to check how the API server handles CRDs in
deletion, finalizers, resource versions and webhooks that don't respond.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from lab_clusters import CONSUL_IMAGE

from meshkit.clusters.backends.client_protocols import Manifest

INJECTOR = "consul-connect-injector"
LABELS = {"app": "consul", "component": "connect-injector", "release": "consul"}
KINDS = {
    "ServiceIntentions": "serviceintentions",
    "ProxyDefaults": "proxydefaults",
    "ServiceDefaults": "servicedefaults",
    "ServiceResolver": "serviceresolvers",
    "Mesh": "meshes",
}


def write(folder: Path, namespace: str, *, webhooks: bool) -> Path:
    """Write a chart with CRDs and an injector, and optionally with webhooks that no server answers."""
    (folder / "templates").mkdir(parents=True, exist_ok=True)
    (folder / "Chart.yaml").write_text("apiVersion: v2\nname: consul\nversion: 0.0.1\n")
    objects = [*map(_definition, KINDS), _injector(), *([_webhooks(namespace)] if webhooks else [])]
    for place, manifest in enumerate(objects):
        (folder / "templates" / f"{place}.yaml").write_text(json.dumps(manifest))
    return folder


def webhooks(namespace: str) -> Manifest:
    """Return only the webhook configurations, which another release could leave behind."""
    return _webhooks(namespace)


def _definition(kind: str) -> Manifest:
    plural = KINDS[kind]
    schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version: dict[str, Any] = {"name": "v1alpha1", "served": True, "storage": True, "subresources": {"status": {}}}
    names = {"kind": kind, "listKind": f"{kind}List", "plural": plural, "singular": kind.lower()}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.consul.hashicorp.com"},
        "spec": {
            "group": "consul.hashicorp.com",
            "scope": "Namespaced",
            "names": names,
            "versions": [version | {"schema": {"openAPIV3Schema": schema}}],
        },
    }


def _injector() -> Manifest:
    container = {"name": "sidecar-injector", "image": CONSUL_IMAGE, "command": ["/bin/sleep", "3600"]}
    pod = {"containers": [container], "terminationGracePeriodSeconds": 0}
    template = {"metadata": {"labels": LABELS}, "spec": pod}
    spec = {"replicas": 1, "selector": {"matchLabels": LABELS}, "template": template}
    metadata = {"name": INJECTOR, "labels": LABELS}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec}


def _webhooks(namespace: str) -> Manifest:
    rule = {
        "apiGroups": ["consul.hashicorp.com"],
        "apiVersions": ["v1alpha1"],
        "operations": ["CREATE", "UPDATE"],
        "resources": list(KINDS.values()),
    }
    hook = {
        "name": "mutate.consul.hashicorp.com",
        "failurePolicy": "Fail",
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
        "rules": [rule],
        "clientConfig": {"service": {"name": INJECTOR, "namespace": namespace, "path": "/mutate"}},
    }
    return {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "MutatingWebhookConfiguration",
        "metadata": {"name": INJECTOR},
        "webhooks": [hook],
    }
