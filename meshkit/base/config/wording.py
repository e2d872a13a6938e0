"""Describe invalid values, unknown names and long lists in messages."""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from meshkit.base.redaction import shorten

MAX_VALUE_LENGTH = 60
"""Maximum number of characters that an error quotes from an invalid value."""

MAX_LISTED = 10
"""The most suggestions or errors that a message lists."""

MAX_KNOWN = 40
"""The most valid names or failed clusters that a message lists. All keys of a mapping in a file fit."""

MIN_SIMILARITY = 0.6
"""The ratio from which difflib's documentation calls two texts close matches."""


def format_value(value: Any) -> str:
    """Format a value for an error message."""
    if value is None:
        return "nothing"
    if isinstance(value, Mapping):
        return "a mapping" if value else "an empty mapping"
    if isinstance(value, list):
        return "a list" if value else "an empty list"
    text = json.dumps(value, ensure_ascii=not str(value).isprintable())
    return text if len(text) <= MAX_VALUE_LENGTH else f"{shorten(text, MAX_VALUE_LENGTH)}..."


def describe_unknown(name: str, known: Sequence[str], what: str = "key") -> str:
    """Return a message for an unknown name, with the most similar known names or else the first known names."""
    near = " or ".join(find_closest(name, known))
    advice = f"did you mean {near}?" if near else f"expected one of {format_names(known, MAX_KNOWN)}"
    return f"unknown {what}, {advice}"


class UnknownNames:
    """Describes the unknown names of a list in linear time, because only the first ones get a suggestion."""

    def __init__(self, known: Sequence[str], what: str = "key") -> None:
        self._known = known
        self._what = what
        self._texts: dict[str, str] = {}

    def describe(self, name: str, *, is_named: bool = False) -> str:
        """Return the message for a name. With ``is_named``, a message with a suggestion starts with the name."""
        if name not in self._texts and len(self._texts) < MAX_LISTED:
            self._texts[name] = describe_unknown(name, self._known, self._what)
        if name not in self._texts:
            return f"unknown {self._what}"
        return f"{name}: {self._texts[name]}" if is_named else self._texts[name]


def find_closest(name: str, known: Iterable[str]) -> list[str]:
    """Return the known names that are most similar to a name, or none if all are far from it."""
    matcher = difflib.SequenceMatcher(None, b=name)
    ratios = {}
    for each in known:
        matcher.set_seq1(each)
        if matcher.real_quick_ratio() >= MIN_SIMILARITY and matcher.quick_ratio() >= MIN_SIMILARITY:
            ratios[each] = matcher.ratio()
    best = max((MIN_SIMILARITY, *ratios.values()))
    return [each for each, ratio in ratios.items() if ratio == best][:MAX_LISTED]


def format_names(names: Sequence[str], shown: int) -> str:
    """Return text with the first ``shown`` names and the number of further names."""
    more = f" and {len(names) - shown} more" if len(names) > shown else ""
    return f"{', '.join(names[:shown])}{more}"


def limit_lines(lines: Sequence[str], shown: int = MAX_LISTED) -> list[str]:
    """Return the first ``shown`` lines, and a line with the number of further lines."""
    return [*lines[:shown], f"and {len(lines) - shown} more"] if len(lines) > shown else list(lines)
