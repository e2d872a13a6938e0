"""Find the kubeconfig contexts that command-line arguments refer to.

Context names of clouds are long, for example ARNs. An argument can therefore also be a platform (``eks``), the
cluster's own name, or at least three characters of the context name, if it matches only one context.
"""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.config.datacenter_names import datacenter_name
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
    for matches in (_is_platform, _is_name, _is_part):
        named = [entry.name for entry in found if matches(word, entry)]
        if len(named) > 1:
            raise UsageError(
                f'"{word}" matches {len(named)} contexts: {", ".join(named)}', hint="use the full name of the context"
            )
        if named:
            return named[0]
    return word


def find_platform(entry: ContextEntry) -> str:
    """Return the platform of a kubeconfig entry, such as ``eks``, or an empty string if it is unknown."""
    found = platform_catalog.detect_platform(
        ClusterAttributes(server=entry.server, context=entry.name, login=entry.login)
    )
    return found.key if found else ""


def _is_platform(word: str, entry: ContextEntry) -> bool:
    return word.lower() in get_catalog().platforms and find_platform(entry) == word.lower()


def _is_name(word: str, entry: ContextEntry) -> bool:
    return bool(word) and word in (platform_catalog.cluster_name(entry.name), datacenter_name(entry.name))


def _is_part(word: str, entry: ContextEntry) -> bool:
    return len(word) >= MIN_PART and word in entry.name
