"""List kubeconfig contexts without creating clients.

As in kubectl, the first of several entries with the same name applies. Invalid files and entries are skipped, because
``kubeconfig.load`` reports them when they are used.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from meshkit import yaml_loader

DEFAULT = "~/.kube/config"


@dataclass(frozen=True)
class ContextEntry:
    """A kubeconfig context. ``login`` is the name of its credential plugin, ``file`` the path of the kubeconfig."""

    name: str
    server: str = ""
    login: str = ""
    file: str = ""


def read_contexts(files: str = "") -> tuple[ContextEntry, ...]:
    """Return the contexts of the given files in order (default: the files in KUBECONFIG, or ``~/.kube/config``)."""
    contexts: dict[str, tuple[Mapping[str, Any], str]] = {}
    clusters: dict[str, Mapping[str, Any]] = {}
    users: dict[str, Mapping[str, Any]] = {}
    for name in filter(None, (files or os.environ.get("KUBECONFIG") or DEFAULT).split(os.pathsep)):
        content = _read(name)
        for key, found in _named(content, "contexts", "context"):
            contexts.setdefault(key, (found, name))
        for key, found in _named(content, "clusters", "cluster"):
            clusters.setdefault(key, found)
        for key, found in _named(content, "users", "user"):
            users.setdefault(key, found)
    return tuple(
        ContextEntry(
            name,
            str(clusters.get(str(context.get("cluster")), {}).get("server") or ""),
            _login(users.get(str(context.get("user")), {})),
            file,
        )
        for name, (context, file) in contexts.items()
    )


def _login(user: Mapping[str, Any]) -> str:
    plugin = user.get("exec")
    return str(plugin.get("command") or "") if isinstance(plugin, Mapping) else ""


def _read(name: str) -> Mapping[str, Any]:
    try:
        content = yaml.load(Path(name).expanduser().read_text(encoding="utf-8"), yaml_loader.SAFE)  # noqa: S506 - a safe loader
    except (OSError, RuntimeError, *yaml_loader.ERRORS):
        return {}
    return content if isinstance(content, Mapping) else {}


def _named(content: Mapping[str, Any], plural: str, singular: str) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield the name and content of each entry in the list ``plural``."""
    listed = content.get(plural)
    for entry in listed if isinstance(listed, list) else ():
        if isinstance(entry, Mapping) and isinstance(entry.get("name"), str):
            held = entry.get(singular)
            yield entry["name"], held if isinstance(held, Mapping) else {}
