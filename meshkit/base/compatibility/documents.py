"""Add the JSON fields of earlier releases to documents."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

T = TypeVar("T")

Source = str | Callable[[Mapping[str, Any]], Any]
"""Today's name of a field, or a function that computes the value from the object that contains the field."""

FIELDS: dict[str, dict[str, dict[str, Source]]] = {
    "/results": {"": {"sick": "unhealthy"}},
    "/view": {"": {"sick": "unhealthy"}},
    "/health": {
        "": {"ok": lambda page: page["prober"]["works"], "peers_not_seen": "unavailable_peers"},
        "prober": {"alive": "works", "dropped": lambda _: 0},  # the prober drops no samples
    },
}
"""Old fields by document and by the path of their object. A path passes through lists, and ``*`` is any key."""


def add_old_fields(name: str, document: T) -> T:
    """Add the old fields to the document with this name in ``FIELDS``, and return the document."""
    for path, fields in FIELDS[name].items():
        for found in _find_objects(document, path.split(".") if path else ()):
            found |= {old: found[new] if isinstance(new, str) else new(found) for old, new in fields.items()}
    return document


def _find_objects(value: Any, path: Sequence[str]) -> Iterator[dict[str, Any]]:
    if isinstance(value, list):
        for item in value:
            yield from _find_objects(item, path)
    elif value is not None and not path:
        yield value
    elif value is not None:
        children = value.values() if path[0] == "*" else [value[path[0]]]
        for child in children:
            yield from _find_objects(child, path[1:])
