"""Create Argo CD Applications.

Argo CD applies the output of ``helm template``, so the clusters get no Helm releases.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from meshkit.base.kubernetes import merge_values
from meshkit.base.yaml.yaml_writer import dump_yaml
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.gitops.rendering import RenderedDatacenter, RenderedRelease, Repository

NAMESPACE = "argocd"
WEBHOOK_KINDS = ("MutatingWebhookConfiguration", "ValidatingWebhookConfiguration")
WEBHOOK_CHANGES = (
    ".webhooks[]?.clientConfig.caBundle",
    '.webhooks[]?.namespaceSelector.matchExpressions[]? | select(.key == "control-plane")',
    '.webhooks[]?.namespaceSelector.matchExpressions[]? | select(.key == "kubernetes.azure.com/managedby")',
)
"""The jq paths of fields that the chart's certificate manager and the admissions enforcer of AKS add to webhooks."""


def create_applications(rendering: RenderedDatacenter, repository: Repository) -> Iterator[Manifest]:
    """Yield an Application for each release. In Argo CD, the cluster must have the datacenter's name."""
    dc = rendering.datacenter
    for release in rendering.releases:
        yield {
            "apiVersion": "argoproj.io/v1alpha1",
            "kind": "Application",
            "metadata": {"name": f"{dc.name}-{release.name}", "namespace": NAMESPACE},
            "spec": {
                "project": "default",
                "source": create_source(release, repository),
                "destination": {"name": dc.name, "namespace": dc.namespace},
                "syncPolicy": {
                    "automated": {"selfHeal": True},
                    "syncOptions": ["ServerSideApply=true", "RespectIgnoreDifferences=true"],
                },
                "ignoreDifferences": [
                    {"group": "admissionregistration.k8s.io", "kind": kind, "jqPathExpressions": list(WEBHOOK_CHANGES)}
                    for kind in WEBHOOK_KINDS
                ],
            },
        }


def create_source(release: RenderedRelease, repository: Repository) -> dict[str, Any]:
    """Return the source of a release's Application."""
    values = merge_values(release.argocd_values, release.values)
    # In ``valuesObject``, a patch of the Application would drop each null, which removes a default (argo-cd#16312).
    source = release.source
    helm = {"releaseName": release.name, "values": dump_yaml(values)}
    if source.local:
        return {
            "repoURL": repository.url,
            "targetRevision": repository.revision,
            "path": repository.inside(source.path),
            "helm": helm,
        }
    # Argo CD expects the registry without a scheme.
    url = source.repository.removeprefix("oci://")
    return {"repoURL": url, "chart": source.name, "targetRevision": source.version, "helm": helm}
