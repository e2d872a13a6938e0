"""Add the JSON fields of earlier releases to documents, and accept their keys in probes.yaml."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeVar

T = TypeVar("T")

Source = str | Callable[[Mapping[str, Any]], Any]
"""Today's name of a field, or a function that computes the value from the object that contains the field."""

PROBE_KEYS = {"ladder": "layers"}
"""Keys of an entry in probes.yaml."""

WEIGHTS = {"error": "breaks", "suspected": "fallback", "warning": "degrades", "note": "note"}
_FINDING: dict[str, Source] = {"remedy": "fix", "weight": lambda finding: WEIGHTS[finding["severity"]]}
_SUSPECT: dict[str, Source] = {"suspect": lambda _: 0}  # no sample is marked as suspect

FIELDS: dict[str, dict[str, dict[str, Source]]] = {
    "probe": {
        "": {"holds": "succeeded", "ladders": "links", "judgements": "target_statuses", "sick": "unhealthy"},
        "series": {"prober_sick": "agent_unhealthy", **_SUSPECT},
        "series.windows": _SUSPECT,
        "links": {"rungs": "layers"},
        "expectations": {"holds": "is_met", "seen": "observed"},
        "target_statuses": {"standing": "state"},
    },
    "probe schedule list": {"*": {"rungs": "layers"}},
    "trace": {
        "": {"beside": "other_findings", "tried": "observations", "unseen": "unavailable"},
        "cause": _FINDING,
        "hops": {"said": "detail"},
        "other_findings": _FINDING,
    },
    "check --deep": {
        "": {"well": "healthy", "ailments": "issues", "looked_at": "traced", "unseen": "unavailable"},
        "issues": _FINDING,
    },
    "capture": {"destinations": {"way": "direction"}, "connections": {"way": "direction"}},
    "upgrade": {"datacenters": {"there": "up_to_date"}},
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


def rename_probe_keys(data: Any, lines: dict[tuple[str, ...], int], notify: Callable[[str, str], None]) -> None:
    """Rename old keys in the content of a probes.yaml, and in ``lines``, which has the line of each key.

    An entry with both keys stays as it is, so that it is refused.
    """
    entries = data.get("probes") if isinstance(data, dict) else None
    for place, entry in enumerate(entries if isinstance(entries, list) else ()):
        for old, new in PROBE_KEYS.items():
            if isinstance(entry, dict) and old in entry and new not in entry:
                notify(f"the key {old}", new)
                entry[new] = entry.pop(old)
                if line := lines.get(("probes", str(place), old)):
                    lines["probes", str(place), new] = line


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
