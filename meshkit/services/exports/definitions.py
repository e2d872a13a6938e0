"""Create the CustomResourceDefinitions of the Multi-Cluster Services API."""

from __future__ import annotations

from pathlib import Path

import yaml

from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.kube_paths import KINDS
from meshkit.clusters.protected_objects import CRD
from meshkit.services.exports.manifests import create_object

GROUP = "multicluster.x-k8s.io"
VERSIONS = ("v1alpha1", "v1beta1")
"""CoreDNS 1.14 reads the first version, and the API's current clients use the second."""

REFS = {kind: Ref(CRD, f"{KINDS[kind][1]}.{GROUP}") for kind in ("ServiceExport", "ServiceImport")}


def create_all() -> list[Manifest]:
    """Return the CRDs of ServiceExport and ServiceImport."""
    described = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text(encoding="utf-8"))
    return [_create(kind, described[kind]) for kind in REFS]


def _create(kind: str, described: Manifest) -> Manifest:
    versions = [
        {
            "name": name,
            "served": True,
            "storage": name == VERSIONS[-1],
            "subresources": {"status": {}},
            "additionalPrinterColumns": described["columns"],
            "schema": {"openAPIV3Schema": described["schema"]},
        }
        for name in VERSIONS
    ]
    names = {"kind": kind, "plural": KINDS[kind][1], "shortNames": described["shortNames"]}
    spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": versions}
    return create_object(CRD, REFS[kind].name, namespace="", spec=spec)
