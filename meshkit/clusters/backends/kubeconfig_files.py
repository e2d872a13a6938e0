"""Read and merge kubeconfig files as kubectl does, and list their contexts without creating clients.

Each file is checked against the types of the fields that meshkit uses. The first entry with a name applies. The merged
result is cached until a file changes, because parsing many contexts is slow.

Errors name files, lines and fields, but never values. They have no cause, because libraries quote their input.
https://kubernetes.io/docs/reference/config-api/kubeconfig.v1/
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from pathlib import Path
from typing import Any

from meshkit.base.errors import UsageError
from meshkit.base.process import invocation
from meshkit.base.yaml import kubeconfig_yaml
from meshkit.base.yaml.kubeconfig_yaml import CHECK

DEFAULT = "~/.kube/config"


def _texts(names: str) -> dict[str, Any]:
    return dict.fromkeys(names.split(), str)


_CLUSTER = _texts("server tls-server-name certificate-authority certificate-authority-data proxy-url") | {
    "insecure-skip-tls-verify": bool,
    "disable-compression": bool,
    "extensions": [{"name": str, "extension": object}],
}
_EXEC = _texts("command apiVersion installHint interactiveMode") | {
    "args": [str],
    "env": [_texts("name value")],
    "provideClusterInfo": bool,
}
_USER = _texts("client-certificate client-certificate-data client-key client-key-data") | {
    **_texts("token tokenFile username password as as-uid"),
    "as-groups": [str],
    "as-user-extra": {str: [str]},
    "auth-provider": {"name": str, "config": {str: str}},
    "exec": _EXEC,
}
_FILE = _texts("apiVersion kind current-context") | {
    "clusters": [{"name": str, "cluster": _CLUSTER}],
    "users": [{"name": str, "user": _USER}],
    "contexts": [{"name": str, "context": _texts("cluster user namespace")}],
}
"""The types of the fields that meshkit uses. The key ``str`` stands for any key."""

_TYPE_NAMES = {str: "text", bool: "true or false", list: "a list", dict: "a mapping"}


@dataclass(frozen=True)
class Entry:
    """A cluster, user or context. ``fields`` has no null values, and ``file`` is the kubeconfig that has the entry."""

    name: str = ""
    file: str = ""
    fields: Mapping[str, Any] = field(default_factory=dict, repr=False)

    def resolve(self, path: str) -> Path:
        """Return an absolute path. Relative paths start at the kubeconfig's directory, even if the file is a link."""
        return Path(os.path.normpath(Path(self.file).absolute().parent / path))


@dataclass(frozen=True, eq=False)
class Merged:
    """The entries of all valid files by name, and an error for each invalid file."""

    clusters: dict[str, Entry] = field(default_factory=dict)
    users: dict[str, Entry] = field(default_factory=dict)
    contexts: dict[str, Entry] = field(default_factory=dict)
    errors: list[UsageError] = field(default_factory=list)
    current: list[str] = field(default_factory=list)
    """The current contexts of the files that set one. The first applies."""


def get_paths(files: str = "") -> tuple[str, ...]:
    """Return the paths in a list of files (default: the files in KUBECONFIG, or ``~/.kube/config``)."""
    names = (files or invocation.get().kubeconfig or os.environ.get("KUBECONFIG") or DEFAULT).split(os.pathsep)
    return tuple(dict.fromkeys(os.path.expanduser(name) for name in names if name))  # noqa: PTH111 - Path's can raise


def get_changes(files: str = "") -> tuple[object, ...]:
    """Return a value that changes when a kubeconfig file changes. Pipes don't count, because they can't be reread."""
    found = [Path(path).stat() for path in get_paths(files) if os.path.isfile(path)]  # noqa: PTH113 - Path's can raise
    return tuple((each.st_ino, each.st_mtime_ns, each.st_size) for each in found)


def merge(files: str = "") -> Merged:
    """Return the entries of kubeconfig files. The first entry with a name applies, and missing files are skipped."""
    return _merge(get_paths(files), get_changes(files))


@lru_cache(maxsize=1)  # parsing many contexts is slow
def _merge(paths: tuple[str, ...], _changes: tuple[object, ...]) -> Merged:
    merged = Merged()
    for path in paths:
        try:
            content = check(kubeconfig_yaml.read(Path(path)), path)
        except UsageError as error:
            merged.errors.append(error)
            continue
        if current := content.get("current-context"):
            merged.current.append(current)
        for kind, entries in (("cluster", merged.clusters), ("user", merged.users), ("context", merged.contexts)):
            for item in content.get(f"{kind}s", ()):
                name = item.get("name", "")
                entries.setdefault(name, Entry(name, path, item.get(kind, {})))
    return merged


def check(document: Any, path: str) -> dict[str, Any]:
    """Return the known fields of a kubeconfig without null values. Raise UsageError if kubectl refuses the file."""
    content: dict[str, Any] = _select(value=document, shape=_FILE, path=path, where="")
    for key, wanted in (("apiVersion", "v1"), ("kind", "Config")):
        if content.get(key, "") not in ("", wanted):
            raise UsageError(f"the kubeconfig {path} is invalid: {key} must be {wanted}", hint=CHECK)
    for section in ("clusters", "users", "contexts"):
        places: dict[str, int] = {}
        for place, item in enumerate(content.get(section, ())):
            if (first := places.setdefault(item.get("name", ""), place)) != place:
                text = f"the kubeconfig {path} is invalid: {section}[{first}] and {section}[{place}] have the same name"
                raise UsageError(text, hint="delete or rename one of the two entries")
    return content


def _select(value: Any, shape: Any, path: str, where: str) -> Any:
    """Return the part of a value that ``shape`` describes. As in Go, null in a list is an empty value."""
    kind: Any = shape if isinstance(shape, type) else type(shape)
    if value is None:
        return kind()
    if not isinstance(value, kind):
        text = f"the kubeconfig {path} is invalid: {where.lstrip('.') or 'the content'} must be {_TYPE_NAMES[kind]}"
        is_unquoted = kind is str and not isinstance(value, list | dict)
        raise UsageError(text, hint="put the value in quotes" if is_unquoted else CHECK)
    if kind is list:
        return [_select(item, shape[0], path, f"{where}[{place}]") for place, item in enumerate(value)]
    if kind is dict and str in shape:
        return {str(key): _select(item, shape[str], path, f"{where}.*") for key, item in value.items()}
    if kind is dict:
        known = [key for key in shape if value.get(key) is not None]
        return {key: _select(value[key], shape[key], path, f"{where}.{key}") for key in known}
    if kind is str and "\0" in value:
        raise UsageError(f"the kubeconfig {path} is invalid: {where.lstrip('.')} contains a NUL character", hint=CHECK)
    return value


NO_CONTEXTS_HINT = (
    "set KUBECONFIG to a file that works with kubectl. If you have no clusters yet, create them with meshkit up, "
    "or try meshkit on this machine: meshkit demo"
)

_PASSWORD_OR_QUERY = re.compile(r"(?:(?<=://)|^(?!\w+://)).*@|[?#].*", re.DOTALL)


@dataclass(frozen=True)
class ContextEntry:
    """A kubeconfig context. ``login`` is the name of its credential plugin, ``file`` the path of the kubeconfig."""

    name: str
    server: str = ""
    login: str = ""
    file: str = ""


def read_contexts(files: str = "", *, strict: bool = False) -> tuple[ContextEntry, ...]:
    """Return the contexts of the given files in order (default: the files in KUBECONFIG, or ``~/.kube/config``).

    Skip invalid files, or raise UsageError for them with ``strict``.
    """
    merged = merge(files)
    if strict and merged.errors:
        raise merged.errors[0]
    return _list_contexts(merged)


@lru_cache(maxsize=1)  # commands ask once for each argument
def _list_contexts(merged: Merged) -> tuple[ContextEntry, ...]:
    found = []
    for name, context in merged.contexts.items():
        cluster = merged.clusters.get(context.fields.get("cluster", ""), Entry()).fields
        user = merged.users.get(context.fields.get("user", ""), Entry()).fields
        server = _PASSWORD_OR_QUERY.sub("", cluster.get("server", ""))
        found.append(ContextEntry(name, server, user.get("exec", {}).get("command", ""), context.file))
    return tuple(found)


def read_current_context() -> str:
    """Return the context that kubectl uses by default, or an empty string if the kubeconfig has no such context."""
    merged = merge()
    if merged.current and merged.current[0] in merged.contexts:
        return merged.current[0]
    return ""


def read_namespace(context: str) -> str:
    """Return the namespace that kubectl uses by default in a context."""
    return merge().contexts.get(context, Entry()).fields.get("namespace") or "default"
