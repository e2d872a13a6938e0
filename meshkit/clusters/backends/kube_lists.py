"""Read lists of Kubernetes objects page by page, and keep only the fields that the caller needs.

https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from meshkit.clusters.backends.base.kube import Manifest
from meshkit.clusters.backends.kube_errors import ExpiredError

PAGE = 250
SMALL_PAGE = 50
LARGE_KINDS = frozenset({"ConfigMap", "CustomResourceDefinition", "Secret"})
"""Kinds whose objects often have hundreds of kilobytes, and which therefore get small pages."""

_METADATA_KEYS = (
    *("name", "namespace", "uid", "resourceVersion", "generation", "creationTimestamp", "deletionTimestamp"),
    *("labels", "annotations", "ownerReferences", "finalizers"),
)
METADATA_FIELDS = tuple(f"metadata.{key}" for key in _METADATA_KEYS)
"""The fields that ``list_metadata`` returns. It omits managedFields, which is often half of an object."""

RESTARTS = 2
JSON = "application/json"
METADATA = f"{JSON};as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,{JSON}"

ReadPage = Callable[[dict[str, str], str], Manifest]
"""A function that requests a page with these query parameters and this media type."""


def read_list(read_page: ReadPage, kind: str, only: Sequence[str]) -> list[Manifest]:
    """Return the objects of all pages. Start again if the API server has discarded the list's version."""
    for _ in range(RESTARTS):
        try:
            return _read_pages(read_page, kind, only)
        except ExpiredError:
            continue
    return _read_pages(read_page, kind, only)


def keep_fields(value: Any, paths: Sequence[str]) -> Any:
    """Return a value with only the fields at these paths, such as ``spec.ports.port``. No paths keep all fields."""
    if isinstance(value, list) and paths:
        return [keep_fields(item, paths) for item in value]
    if not isinstance(value, dict) or not paths:
        return value
    below: dict[str, list[str]] = {}
    for path in paths:
        key, _, rest = path.partition(".")
        below.setdefault(key, []).append(rest)
    return {key: keep_fields(value[key], rest if all(rest) else ()) for key, rest in below.items() if key in value}


def _read_pages(read_page: ReadPage, kind: str, only: Sequence[str]) -> list[Manifest]:
    accept = METADATA if {path.partition(".")[0] for path in only} == {"metadata"} else JSON
    query = {"limit": str(SMALL_PAGE if kind in LARGE_KINDS else PAGE)}
    items: list[Manifest] = []
    while True:
        page = read_page(query, accept)
        items += keep_fields(page.pop("items") or [], only)  # null in an empty list of metadata
        if not (token := (page.get("metadata") or {}).get("continue")):
            return items
        query["continue"] = token
