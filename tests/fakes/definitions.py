"""Simulate CustomResourceDefinitions, which determine the kinds that a cluster supports."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from fakes import objects
from meshkit.base.errors import MeshkitError, NotFoundError
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.kube_paths import KINDS

DEFINITION = "CustomResourceDefinition"
CLEANUP = "customresourcecleanup.apiextensions.k8s.io"
CUSTOM = frozenset({"ServiceIntentions", "ProxyDefaults", "ServiceResolver", "ServiceDefaults"})
"""Kinds that exist only with their CRD."""


def definition(kind: str, plural: str = "", **metadata: Any) -> Manifest:
    """Return an established CRD of Consul."""
    plural = plural or objects.resource_of(kind)
    group = "consul.hashicorp.com"
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1alpha1", "served": True, "storage": True}],
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": DEFINITION,
        "metadata": {"name": f"{plural}.{group}", "finalizers": [CLEANUP], **metadata},
        "spec": spec,
        "status": {"conditions": [{"type": "Established", "status": "True"}]},
    }


class Kinds:
    """The kinds of one cluster, according to its CRDs."""

    def __init__(self, context: str, definitions: Iterable[Manifest]) -> None:
        self._context = context
        self._definitions = {d["spec"]["names"]["kind"]: d for d in definitions}

    def plain(self, kind: str) -> str:
        """Return the kind for ``plural.version.group``."""
        plural, _, group = kind.split(".", 2)
        for known, found in self._definitions.items():
            if found["metadata"]["name"] == f"{plural}.{group}":
                return known
        return next((known for known, (_, resource) in KINDS.items() if resource == plural), kind)

    def require(self, kind: str) -> None:
        """Raise NotFoundError for a kind whose CRD is missing."""
        if (kind in CUSTOM or "." in kind) and kind not in self._definitions:
            raise NotFoundError("the server could not find the requested resource", scope=self._context)

    def require_lasting(self, kind: str) -> None:
        """Raise MeshkitError if no objects of a kind can be created, because its CRD is missing or is being deleted."""
        self.require(kind)
        if self._definitions.get(kind, {}).get("metadata", {}).get("deletionTimestamp"):
            raise MeshkitError(
                "create not allowed while custom resource definition is terminating", scope=self._context
            )

    def terminating(self) -> frozenset[str]:
        """Return the kinds whose CRDs are being deleted."""
        return frozenset(k for k, d in self._definitions.items() if d["metadata"].get("deletionTimestamp"))
