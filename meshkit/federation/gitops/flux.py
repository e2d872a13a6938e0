"""Create Flux sources and HelmReleases. Flux must run in each datacenter's cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from meshkit.backends.base import Manifest
from meshkit.federation.gitops.rendering import RenderedDatacenter, RenderedRelease, Repository

NAMESPACE = "flux-system"
GIT_SOURCE = "meshkit"
CONSUL_REPOSITORY = "hashicorp"
TIMEOUT = "15m"
"""The time limit for Flux to install a release.

The official chart's Jobs wait for the primary, which can take longer than Flux's default of 5 minutes.
"""

NO_REMEDIATION = {"retries": 0, "remediateLastFailure": False}
"""Settings with which Flux leaves a failed release as it is.

Before each retry, Flux would uninstall the release or roll it back, and so start an older Consul on newer data. The
strategy ``RetryOnFailure`` retries without that, but Flux before 2.7 rejects a HelmRelease that has it.
"""


def create_manifests(rendering: RenderedDatacenter, repository: Repository) -> Iterator[Manifest]:
    """Yield the sources of a datacenter's releases, then the releases."""
    sources = [release.source for release in rendering.releases]
    if any(source.local for source in sources):
        spec: dict[str, Any] = {"interval": "1m", "url": repository.url, "ref": {"branch": repository.revision}}
        yield _create_manifest("source.toolkit.fluxcd.io/v1", "GitRepository", GIT_SOURCE, spec)
    for source in sources:
        if source.local is None:
            kind = {"type": "oci"} if source.repository.startswith("oci://") else {}
            spec = {"interval": "1h", "url": source.repository} | kind
            yield _create_manifest("source.toolkit.fluxcd.io/v1", "HelmRepository", CONSUL_REPOSITORY, spec)
    for release in rendering.releases:
        yield _create_release(release, rendering.datacenter.namespace, repository)


def _create_release(release: RenderedRelease, namespace: str, repository: Repository) -> Manifest:
    spec = {
        "interval": "10m",
        "timeout": TIMEOUT,
        "releaseName": release.name,
        "targetNamespace": namespace,
        "storageNamespace": namespace,
        "chart": {"spec": _create_chart(release, repository)},
        # meshkit federate waits for the pods.
        "install": {"disableWait": True, "remediation": NO_REMEDIATION},
        "upgrade": {"disableWait": True, "remediation": NO_REMEDIATION},
        "values": release.values,
    }
    return _create_manifest("helm.toolkit.fluxcd.io/v2", "HelmRelease", release.name, spec)


def _create_chart(release: RenderedRelease, repository: Repository) -> dict[str, Any]:
    source = release.source
    if source.local:
        reference = {"kind": "GitRepository", "name": GIT_SOURCE, "namespace": NAMESPACE}
        # The chart's version stays the same when its files change.
        path = f"./{repository.inside(source.path)}"
        return {"chart": path, "reconcileStrategy": "Revision", "sourceRef": reference}
    reference = {"kind": "HelmRepository", "name": CONSUL_REPOSITORY, "namespace": NAMESPACE}
    return {"chart": source.name, "version": source.version, "sourceRef": reference}


def _create_manifest(version: str, kind: str, name: str, spec: dict[str, Any]) -> Manifest:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec}
