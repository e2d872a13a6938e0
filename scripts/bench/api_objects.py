"""Answer the reading requests of a simulated API server: objects, paged lists and discovery."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.backends.kube_paths import KINDS, build_path

NAMESPACED = re.compile(r"/namespaces/[^/]+(?=/)")
REQUIREMENT = re.compile(r"[^,(]+(?:\(.*?\))?")
CLUSTER_SCOPED = frozenset({"Namespace", "Node", "StorageClass", "CustomResourceDefinition"})
DISCOVERED = ("Node", "Service", "ServiceAccount", "Deployment", "StorageClass", "CustomResourceDefinition")
"""The kinds that kubectl and helm can find."""


def index(manifests: Iterable[Manifest]) -> dict[str, Manifest]:
    """Return objects by their path."""
    return {build_path(m["kind"], m["metadata"].get("namespace", ""), m["metadata"]["name"]): m for m in manifests}


def read(objects: Mapping[str, Manifest], path: str, query: Mapping[str, str], accept: str) -> Any:
    """Return the response to a GET, or None if the path does not exist."""
    if found := objects.get(path) or _create_discovery().get(path):
        return found
    kind = next((kind for kind in KINDS if build_path(kind, "") == NAMESPACED.sub("", path)), None)
    if kind is None:
        return None
    items = [
        item
        for name, item in objects.items()
        if item["kind"] == kind
        and path in (place := name.rpartition("/")[0], NAMESPACED.sub("", place))
        and _matches(item, query.get("labelSelector", ""))
    ]
    begin = int(query.get("continue", 0))
    end = begin + int(query.get("limit", len(items)))
    page = items[begin:end]
    if "PartialObjectMetadataList" in accept:
        page = [{"metadata": item["metadata"]} for item in page]
    metadata = {"continue": str(end)} if end < len(items) else {}
    return {"apiVersion": KINDS[kind][0], "kind": f"{kind}List", "metadata": metadata, "items": page}


def _matches(item: Manifest, selector: str) -> bool:
    """Return whether an object meets all requirements of a selector such as ``app=web,tier in (front, back)``."""
    labels = item["metadata"].get("labels", {})
    return all(_meets(labels, requirement) for requirement in REQUIREMENT.findall(selector))


def _meets(labels: Mapping[str, str], requirement: str) -> bool:
    match re.findall(r"!=|[=!]|[^\s=!(),]+", requirement):
        case [name]:
            return name in labels
        case [name, "=" | "in", *values]:
            return labels.get(name) in values
        case _:
            raise NotImplementedError(f"the simulated API server can't select by {requirement}")


def _create_discovery() -> dict[str, Manifest]:
    """Return the version, the API groups and their kinds by path."""
    found: dict[str, Manifest] = {
        "/version": {"gitVersion": "v1.34.4", "major": "1", "minor": "34"},
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": []},
    }
    for kind in DISCOVERED:
        version, plural = KINDS[kind]
        path = build_path(kind, "").rpartition("/")[0]
        listed = found.setdefault(path, {"kind": "APIResourceList", "groupVersion": version, "resources": []})
        resource = {"name": plural, "kind": kind, "namespaced": kind not in CLUSTER_SCOPED, "verbs": ["get", "list"]}
        listed["resources"].append(resource)
        if "/" in version:
            served = {"groupVersion": version, "version": "v1"}
            group = {"name": version.partition("/")[0], "versions": [served], "preferredVersion": served}
            found["/apis"]["groups"].append(group)
    return found
