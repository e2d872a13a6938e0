"""Read the platform, region and tags of clusters.

A cluster's tags are ``cloud``, ``region``, the labels that all its nodes share, the labels of its namespace kube-system
and its entry in tags.yaml. Later sources take precedence.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.config import tags
from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.base.model.federation_state import Candidate
from meshkit.base.platforms import platform_detection
from meshkit.base.platforms.platform_detection import ClusterAttributes
from meshkit.clusters.backends.base.kube import Kube, Manifest, Ref
from meshkit.clusters.backends.kubeconfig_entries import NO_CONTEXTS_HINT, read_contexts
from meshkit.clusters.contexts import find_platform

_NAME_LABEL = "kubernetes.io/metadata.name"
_NODE_FIELDS = ("metadata.name", "metadata.labels", "spec.providerID")


def list_candidates() -> list[Candidate]:
    """Return all kubeconfig contexts with their tags from tags.yaml, without connecting. Raise UsageError for none."""
    listed = read_contexts(strict=True)
    if not listed:
        raise UsageError("found no kubeconfig context", hint=NO_CONTEXTS_HINT)
    own = tags.load()
    return [Candidate(e.name, e.file, e.server, find_platform(e), tags=own.get(e.name, {})) for e in listed]


def read_cluster(kube: Kube, bare: Candidate) -> Candidate:
    """Return the candidate with its cluster's attributes and tags. Leave out labels that the user may not read."""
    version = kube.version()
    groups = kube.api_groups()
    nodes = _read_nodes(kube)
    system = read_namespace(kube, "kube-system")
    platform = platform_detection.detect_platform(ClusterAttributes(groups, version, nodes, bare.server, bare.context))
    key = platform.key if platform else bare.platform
    region = platform_detection.detect_region(nodes, platform)
    labels = _find_common_labels(nodes) | _get_labels(system)
    return replace(
        bare,
        platform=key,
        region=region,
        zones=platform_detection.detect_zones(nodes, platform),
        version=version,
        nodes=len(nodes),
        uid=system["metadata"].get("uid", ""),
        tags={"cloud": key, "region": region} | labels | dict(bare.tags),
        # Labels from clouds and Kubernetes have a domain in their names.
        shown={name: value for name, value in labels.items() if "/" not in name} | dict(bare.tags),
    )


def read_namespace(kube: Kube, name: str) -> Manifest:
    """Return a namespace, or empty metadata if it doesn't exist or the user may not read it."""
    try:
        return kube.get(Ref("Namespace", name)) or {"metadata": {}}
    except ForbiddenError:
        return {"metadata": {}}


def _read_nodes(kube: Kube) -> Sequence[Manifest]:
    try:
        return kube.list("Node", only=_NODE_FIELDS)
    except ForbiddenError:
        return ()


def _find_common_labels(nodes: Sequence[Manifest]) -> dict[str, str]:
    """Return the labels that all nodes have with the same value."""
    each = [_get_labels(node) for node in nodes]
    return {k: v for k, v in each[0].items() if all(other.get(k) == v for other in each)} if each else {}


def _get_labels(manifest: Manifest) -> dict[str, str]:
    labels = manifest["metadata"].get("labels") or {}
    return {str(k): str(v) for k, v in labels.items() if k != _NAME_LABEL}
