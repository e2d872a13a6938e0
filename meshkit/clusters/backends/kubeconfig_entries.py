"""List kubeconfig contexts without creating clients."""

from __future__ import annotations

import re
from dataclasses import dataclass

from meshkit.clusters.backends.kubeconfig_files import Entry, merge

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
