"""Parse the objects that Helm has rendered."""

from __future__ import annotations

import re
from collections.abc import Iterable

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
