"""Check the user's values for the official chart without rendering it.

The chart has no schema, and ignores unknown keys. So meshkit compares the keys with the files in ``chart_keys``,
which ``scripts/chart-keys`` creates. They contain one path per line, and paths that end in ``.*`` allow any keys
below them. The file of a minor version's first release lists all keys. The files of later patch versions list only
the changes. All keys are allowed in a minor version without a file.
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation import server_certificates
from meshkit.mesh.federation.charts.official import chart_versions


def check_values(federation: Federation, datacenter: Datacenter) -> Iterator[MeshkitError]:
    """Yield the problems that meshkit can find without the chart."""
    name = datacenter.name
    version = federation.chart_version
    if not datacenter.primary and not datacenter.api_server:
        yield MeshkitError(
            "the primary's Consul servers can't reach the API server, because the address in the kubeconfig works only "
            "on this machine",
            hint=f"set a reachable address in mesh.yaml: datacenters.{name}.k8sAuthMethodHost",
            scope=name,
        )
    has_image = "image" in mesh_images.get_global(datacenter.values)
    known = version in chart_versions.VERSIONS or datacenter.consul_version or has_image
    if federation.image_registry and not known:
        yield MeshkitError(
            f"the Consul image of the official chart {version} is unknown",
            hint=f"set the image in mesh.yaml: datacenters.{name}.values.global.image",
            scope=name,
        )
    for unknown in find_unknown_keys(datacenter.values, version):
        similar = ".".join((*unknown.where[:-1], unknown.near))
        yield MeshkitError(
            f"datacenters.{name}.values.{'.'.join(unknown.where)}: the official chart {version} has no such value",
            hint=f"use the similar value {similar}" if unknown.near else "use a value from the chart's values.yaml",
        )
    for where in find_flat_values(datacenter.values, version):
        yield MeshkitError(
            f"datacenters.{name}.values.{'.'.join(where)}: expected a mapping of Helm values",
            hint=f"use the keys from values.yaml of the official chart {version}",
        )
    yield from server_certificates.find_name_problems(datacenter)
    if not _is_json_object(datacenter):
        yield MeshkitError(
            f"datacenters.{name}.values.server.extraConfig: expected a JSON object as text",
            hint="use a value such as '{\"log_json\": true}'",
        )


def _is_json_object(datacenter: Datacenter) -> bool:
    text = get_value(datacenter.values, "server.extraConfig")
    try:
        return text is None or (isinstance(text, str) and isinstance(json.loads(text or "{}"), dict))
    except ValueError:
        return False


_FOLDER = Path(__file__).with_name("chart_keys")
_RESOURCES: Mapping[str, Any] = {"limits": {"cpu": {}}, "requests": {"cpu": {}}}
"""Keys below ``resources``. Kubernetes defines them, so they are not in the chart's lists."""


@dataclass(frozen=True)
class UnknownKey:
    """The path of an unknown key, and the most similar known key."""

    where: tuple[str, ...]
    near: str


def find_unknown_keys(values: Mapping[str, Any], version: str) -> Iterator[UnknownKey]:
    """Yield each key that a version of the official chart does not have."""
    if tree := _load_tree(chart_versions.find_known_version(version)):
        yield from _find_unknown(values, tree, ())


def find_flat_values(values: Mapping[str, Any], version: str) -> Iterator[tuple[str, ...]]:
    """Yield the path of each value that must be a mapping but is not. Null is allowed and removes the defaults.

    A version without a list of keys has the mappings of the newest earlier list.
    """
    known = chart_versions.VERSIONS[: chart_versions.VERSIONS.index(chart_versions.find_known_version(version)) + 1]
    yield from _find_flat(values, next(filter(None, map(_load_tree, reversed(known)))), ())


def _find_unknown(values: Mapping[str, Any], tree: Mapping[str, Any], where: tuple[str, ...]) -> Iterator[UnknownKey]:
    for key, value in values.items():
        here = (*where, str(key))
        if key not in tree:
            near = difflib.get_close_matches(str(key), list(tree), n=1)
            yield UnknownKey(here, near[0] if near else "")
        elif isinstance(value, Mapping) and tree[key] is not None:
            yield from _find_unknown(value, tree[key], here)


def _find_flat(values: Mapping[str, Any], tree: Mapping[str, Any], where: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    for key, value in values.items():
        below = tree.get(key)
        if isinstance(value, Mapping):
            inner = _RESOURCES if key == "resources" and key in tree else below or {}
            yield from _find_flat(value, inner, (*where, str(key)))
        elif below and value is not None:
            yield (*where, str(key))


@cache
def _load_tree(version: str) -> dict[str, Any]:
    """Return a chart version's keys as nested mappings. None allows any keys inside a key, and {} allows none."""
    tree: dict[str, Any] = {}
    for path in sorted(_load_paths(version)):  # parents come before their children
        *above, last = path.removesuffix(".*").split(".")
        place = tree
        for name in above:
            place = place.setdefault(name, {})
        place[last] = None if path.endswith(".*") else {}
    return tree


def _load_paths(version: str) -> set[str]:
    """Return the paths of all keys in a chart version, from the minor version's full list and later changes."""
    minor = version.rpartition(".")[0]
    patches = [v for v in chart_versions.VERSIONS if v.rpartition(".")[0] == minor]
    first, *later = patches[: patches.index(version) + 1]
    paths = set(_read_lines(first))
    for patch in later:
        for line in _read_lines(patch):
            if line.startswith("+"):
                paths.add(line[1:])
            else:
                paths.discard(line[1:])
    return paths


def _read_lines(version: str) -> list[str]:
    """Return the lines of a version's file, or an empty list for a version without changes."""
    file = _FOLDER / f"{version}.txt"
    return file.read_text().split() if file.exists() else []
