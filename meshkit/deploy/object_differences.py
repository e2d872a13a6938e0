"""Describe how objects differ.

Any text can be a secret, so only fields that are known to be harmless show their values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.deploy.rendered_objects import get_title

HARMLESS = re.compile(
    r"\.(image|imagePullPolicy|\w*[rR]eplicas|\w*[pP]ort|\w+Seconds|\w+Threshold|cpu|memory|storage|type|protocol|schedule"
    r"|maxSurge|maxUnavailable|minAvailable|serviceAccountName)$|\.(labels|selector|nodeSelector)\."
)
KEYS = ("name", "mountPath", "containerPort", "port")
"""The fields that identify the items of lists."""


def compare_objects(
    old: Iterable[Manifest], new: Iterable[Manifest], namespace: str = "", kept: Collection[Manifest] = ()
) -> Iterator[str]:
    """Yield a line for each object that is added or removed, and for each changed field.

    ``namespace`` is that of objects without one. The ``kept`` objects leave the release, but stay in the cluster.
    """

    def identify(manifest: Manifest) -> tuple[str, str]:
        return get_title(manifest), manifest["metadata"].get("namespace") or namespace

    before = {identify(each): each for each in old}
    after = {identify(each): each for each in new}
    for key, each in after.items():
        title, _ = key
        if key in before:
            yield from (f"~ {title}: {line}" for line in compare(before[key], each))
        else:
            yield f"+ {title}"
    for key, each in before.items():
        if key not in after:
            yield f"= {key[0]}: stays in the cluster, because it is marked keep" if each in kept else f"- {key[0]}"


def compare(old: Any, new: Any, path: str = "") -> Iterator[str]:
    """Yield a line for each field that differs."""
    if old == new or all(each in (None, {}, []) for each in (old, new)):
        return
    if (
        isinstance(old, dict | None)
        and isinstance(new, dict | None)
        and (None not in (old, new) or not path.endswith("]"))
    ):
        old = old or {}
        new = new or {}
        for name in old | new:
            yield from compare(old.get(name), new.get(name), f"{path}.{name}" if path else name)
    elif key := find_key(old, new):
        before = {each[key]: each for each in old or ()}
        after = {each[key]: each for each in new or ()}
        for name in before | after:
            yield from compare(before.get(name), after.get(name), f"{path}[{name}]")
    elif (
        path.startswith(("spec.", "metadata.labels."))
        and HARMLESS.search(path)
        and not any(isinstance(each, dict | list) for each in (old, new))
    ):
        yield f"{path}: {'none' if old is None else old} -> {'none' if new is None else new}"
    elif old is None:
        yield f"{path} added"
    elif new is None:
        yield f"{path} removed"
    else:
        yield f"{path} changed"


def find_key(*lists: Any) -> str:
    """Return the field that identifies each item of these lists, or an empty string."""

    def is_key(key: str, items: Any) -> bool:
        return isinstance(items, list) and len(items) == len(
            {each[key] for each in items if isinstance(get_value(each, key), str | int)}
        )

    return next((key for key in KEYS if all(items is None or is_key(key, items) for items in lists)), "")
