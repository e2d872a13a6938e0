"""Apply the Kubernetes API's rules for resource names, merging and label selectors."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.clusters.backends.client_protocols import Manifest

CLUSTER_SCOPED = frozenset({"Namespace", "Node", "StorageClass", "PersistentVolume"})
UNCHANGING = frozenset({"endpoints", "serviceintentions", "proxydefaults", "servicedefaults"})


def copied(value: Any) -> Any:
    """Return a deep copy of a manifest. ``copy.deepcopy`` takes three times as long and would slow down many tests."""
    if isinstance(value, dict):
        return {key: part if type(part) is str else copied(part) for key, part in value.items()}
    if isinstance(value, list):
        return [copied(part) for part in value]
    return value


def resource_of(kind: str) -> str:
    """Return a kind's plural name, which RBAC rules contain."""
    name = kind.lower()
    if name.endswith("s"):
        return name if name in UNCHANGING else f"{name}es"
    return f"{name[:-1]}ies" if name.endswith("y") else f"{name}s"


def merge(found: Any, wanted: Any) -> Any:
    """Merge ``wanted`` into ``found``. Mappings are merged by key, and other values replaced."""
    if not (isinstance(found, Mapping) and isinstance(wanted, Mapping)):
        return copied(wanted)
    return dict(found) | {key: merge(found.get(key), value) for key, value in wanted.items()}


def merge_patch(found: Any, patch: Any) -> Any:
    """Apply a merge patch (RFC 7386), in which null removes a key."""
    if not isinstance(patch, Mapping):
        return copied(patch)
    merged = dict(found) if isinstance(found, Mapping) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = merge_patch(merged.get(key), value)
    return merged


def without(found: Any, dropped: Any, kept: Any) -> Any:
    """Return ``found`` without the fields that are in ``dropped`` but no longer in ``kept``.

    This happens when a client applies a manifest without fields that it applied before.
    """
    if not (isinstance(found, Mapping) and isinstance(dropped, Mapping)):
        return found
    keep = kept if isinstance(kept, Mapping) else {}
    gone = {key for key, value in dropped.items() if key not in keep and not isinstance(value, Mapping)}
    left = {key: without(value, dropped.get(key), keep.get(key)) for key, value in found.items() if key not in gone}
    return {key: value for key, value in left.items() if not (value == {} and key in dropped and key not in keep)}


def matches(manifest: Manifest, selector: str, fields: str = "") -> bool:
    """Return whether an object's labels match a selector such as ``app=consul,component=server`` or ``app in (a, b)``.

    ``fields`` is a field selector, such as ``status.podIP=10.42.0.5``.
    """
    for term in filter(None, fields.split(",")):
        path, _, wanted = term.partition("=")
        if (_field(manifest, path.removesuffix("!")) == wanted) == path.endswith("!"):
            return False
    labels = manifest["metadata"].get("labels") or {}
    key, is_set, values = selector.partition(" in ")
    if is_set:
        return labels.get(key) in values.strip("()").split(", ")
    return all(_has_label(labels, term) for term in selector.replace("==", "=").split(",") if term)


def _has_label(labels: Manifest, term: str) -> bool:
    key, equals, value = term.partition("=")
    if key.endswith("!"):
        return labels.get(key.removesuffix("!")) != value
    return labels.get(key) == value if equals else (key.removeprefix("!") in labels) != key.startswith("!")


def _field(manifest: Manifest, path: str) -> Any:
    value: Any = manifest
    for part in path.split("."):
        value = value.get(part, {}) if isinstance(value, Mapping) else {}
    return value or ""
