"""Find the kubeconfig contexts that command-line arguments refer to.

Context names of clouds are long, for example ARNs. An argument can therefore also be a platform (``eks``), the
cluster's own name, or at least three characters of the context name, if it matches only one context.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from meshkit.base.config.datacenter_names import datacenter_name
from meshkit.base.config.wording import MAX_LISTED, format_names
from meshkit.base.errors import UsageError
from meshkit.base.platforms import platform_catalog
from meshkit.base.platforms.platform_catalog import ClusterAttributes, get_catalog
from meshkit.clusters.backends.kubeconfig_files import ContextEntry, read_contexts

MIN_PART = 3
"""Minimum number of characters in an argument that matches only a part of a context name."""


def find_context(word: str, listed: Sequence[ContextEntry] | None = None) -> str:
    """Return the context that an argument refers to, or the argument if no context matches.

    Raise UsageError if several contexts match.
    """
    found = read_contexts() if listed is None else listed
    if any(entry.name == word for entry in found):
        return word
    for list_matches in (_list_by_platform, _list_by_name, _list_by_part):
        named = list_matches(word, found)
        if len(named) > 1:
            text = f'"{word}" matches {len(named)} contexts: {format_names(named, MAX_LISTED)}'
            raise UsageError(text, hint="use the full name of the context")
        if named:
            return named[0]
    return word


def find_platform(entry: ContextEntry) -> str:
    """Return the platform of a kubeconfig entry, such as ``eks``, or an empty string if it is unknown."""
    found = platform_catalog.detect_platform(
        ClusterAttributes(server=entry.server, context=entry.name, login=entry.login)
    )
    return found.key if found else ""


def _list_by_platform(word: str, entries: Sequence[ContextEntry]) -> list[str]:
    if word.lower() not in get_catalog().platforms:
        return []
    return [entry.name for entry in entries if find_platform(entry) == word.lower()]


def _list_by_name(word: str, entries: Sequence[ContextEntry]) -> list[str]:
    return [entry.name for entry in entries if word and word in _derive_names(entry.name)]


@cache  # each argument is compared with each context
def _derive_names(context: str) -> tuple[str, str]:
    return platform_catalog.cluster_name(context), datacenter_name(context)


def _list_by_part(word: str, entries: Sequence[ContextEntry]) -> list[str]:
    return [entry.name for entry in entries if len(word) >= MIN_PART and word in entry.name]
