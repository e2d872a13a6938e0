"""Parse the objects that Helm has rendered, and describe how they differ.

Helm's output has the objects of a release, and hooks, which are not a part of it. Plans and the search for drift show
a line for each field that differs. Any text can be a secret, so only fields that are known to be harmless show their
values.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB
from meshkit.base.kubernetes import get_value
from meshkit.base.yaml import yaml_loader
from meshkit.clusters.backends.client_protocols import Manifest

LIMITS = yaml_loader.Limits(size=16 * MIB, values=1_000_000)
SEPARATOR = re.compile(rb"^---(?=\s|$)", re.MULTILINE)


def parse(content: bytes) -> list[Manifest]:
    """Return the objects in YAML documents, including the items of lists."""
    try:
        documents = [yaml_loader.load(each, LIMITS) for each in SEPARATOR.split(content)]
    except yaml_loader.YamlError as error:
        raise UsageError(
            error.locate("an object of the chart"), "check the chart's output with helm template"
        ) from None
    items = (item for each in documents if isinstance(each, dict) for item in each.get("items") or [each])
    return [each for each in items if get_value(each, "metadata.name") and {"apiVersion", "kind"} <= each.keys()]


def is_hook(manifest: Manifest) -> bool:
    """Return whether an object is a hook, which is not a part of its release."""
    return "helm.sh/hook" in (manifest["metadata"].get("annotations") or {})


def get_events(manifest: Manifest) -> set[str]:
    """Return the events at which a hook runs, such as pre-install."""
    text = str((manifest["metadata"].get("annotations") or {}).get("helm.sh/hook", ""))
    return {each.strip().lower() for each in text.split(",")}


def get_title(manifest: Manifest) -> str:
    """Return a text such as ``deployment/backend``."""
    return f"{manifest['kind'].lower()}/{manifest['metadata']['name']}"


def get_services(objects: Iterable[Manifest]) -> dict[str, Manifest]:
    """Return the Services by name."""
    return {
        each["metadata"]["name"]: each for each in objects if (each["apiVersion"], each["kind"]) == ("v1", "Service")
    }


def get_ownership(name: str, namespace: str) -> Manifest:
    """Return the metadata by which Helm recognizes the objects of a release."""
    annotations = {"meta.helm.sh/release-name": name, "meta.helm.sh/release-namespace": namespace}
    return {"metadata": {"labels": {"app.kubernetes.io/managed-by": "Helm"}, "annotations": annotations}}


def belongs_to(found: Manifest, name: str, namespace: str) -> bool:
    """Return whether an object in a cluster belongs to a release."""
    return all(
        each.items() <= (found["metadata"].get(key) or {}).items()
        for key, each in get_ownership(name, namespace)["metadata"].items()
    )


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
