"""Create Flux sources and HelmReleases. Flux must run in each datacenter's cluster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.gitops.rendering import ChartSource, RenderedDatacenter, RenderedRelease, Repository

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
    sources = {
        GIT_SOURCE if each.source.local else CONSUL_REPOSITORY: each.source
        for each in sorted(rendering.releases, key=lambda each: not each.source.local)
    }
    yield from (create_source(name, source, repository) for name, source in sources.items())
    for release in rendering.releases:
        name = GIT_SOURCE if release.source.local else CONSUL_REPOSITORY
        yield create_release(release, rendering.datacenter.namespace, repository, name)


def create_source(name: str, source: ChartSource, repository: Repository) -> Manifest:
    """Return the Git repository of a local chart, or the Helm repository of another one."""
    if source.local:
        spec: dict[str, Any] = {"interval": "1m", "url": repository.url, "ref": {"branch": repository.revision}}
        return _create_manifest("source.toolkit.fluxcd.io/v1", "GitRepository", name, spec)
    spec = {"interval": "1h", "url": source.repository} | (
        {"type": "oci"} if source.repository.startswith("oci://") else {}
    )
    return _create_manifest("source.toolkit.fluxcd.io/v1", "HelmRepository", name, spec)


def create_release(release: RenderedRelease, namespace: str, repository: Repository, source_name: str) -> Manifest:
    """Return a HelmRelease."""
    spec = {
        "interval": "10m",
        "timeout": TIMEOUT,
        "releaseName": release.name,
        "targetNamespace": namespace,
        "storageNamespace": namespace,
        "chart": {"spec": _create_chart(release, repository, source_name)},
        # meshkit federate waits for the pods.
        "install": {"disableWait": True, "remediation": NO_REMEDIATION},
        "upgrade": {"disableWait": True, "remediation": NO_REMEDIATION},
        "values": release.values,
    }
    return _create_manifest("helm.toolkit.fluxcd.io/v2", "HelmRelease", release.name, spec)


def _create_chart(release: RenderedRelease, repository: Repository, source_name: str) -> dict[str, Any]:
    source = release.source
    if source.local:
        reference = {"kind": "GitRepository", "name": source_name, "namespace": NAMESPACE}
        # The chart's version stays the same when its files change.
        path = f"./{repository.inside(source.path)}"
        return {"chart": path, "reconcileStrategy": "Revision", "sourceRef": reference}
    reference = {"kind": "HelmRepository", "name": source_name, "namespace": NAMESPACE}
    return {"chart": source.name, "version": source.version, "sourceRef": reference}


def _create_manifest(version: str, kind: str, name: str, spec: dict[str, Any]) -> Manifest:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec}
