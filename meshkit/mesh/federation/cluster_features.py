"""Find out which of the features in ``platforms.yaml`` a cluster has, such as EKS Auto Mode.

An API group alone proves little: add-ons share groups, and CRDs remain after their controller is uninstalled.
"""

from __future__ import annotations

from collections.abc import Iterable

from meshkit.base.errors import ForbiddenError
from meshkit.base.platforms.platform_catalog import Feature, get_catalog
from meshkit.clusters.backends.client_protocols import Kube, Ref


def read_features(kube: Kube) -> frozenset[str]:
    """Return the keys of the cluster's features."""
    return frozenset(feature.key for feature in select_features(kube, get_catalog().features.values()))


def select_features(kube: Kube, features: Iterable[Feature]) -> list[Feature]:
    """Return those of the features that the cluster has."""
    groups = kube.api_groups()
    return [feature for feature in features if feature.group in groups and _is_confirmed(kube, feature)]


def _is_confirmed(kube: Kube, feature: Feature) -> bool:
    """Return whether a cluster with the feature's API group has the feature."""
    try:
        if feature.crd:
            return kube.get(Ref("CustomResourceDefinition", feature.crd)) is not None
        if feature.deployment:
            return bool(kube.list_metadata("Deployment", "", selector=feature.deployment))
        if feature.node_prefix:
            return all(node["name"].startswith(feature.node_prefix) for node in kube.list_metadata("Node", ""))
    except ForbiddenError:
        # The light chart needs no permission for CRDs, or for Deployments in other namespaces.
        return _has_nodes(kube, feature.nodes) if feature.nodes else True
    return True


def _has_nodes(kube: Kube, selector: str) -> bool:
    try:
        return bool(kube.list_metadata("Node", "", selector=selector))
    except ForbiddenError:
        return False
