"""Combine a user's request headers with the defaults, as curl does."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

Fields = Sequence[tuple[str, str]]


def override(defaults: Iterable[tuple[str, str]], given: Fields) -> list[tuple[str, str]]:
    """Return the defaults that ``given`` doesn't name, and then the given fields. Leave out fields without a value."""
    named = {name.lower() for name, _ in given}
    kept = [(name, value) for name, value in defaults if name.lower() not in named]
    return [(name, value) for name, value in (*kept, *given) if value]


def find_value(fields: Fields, name: str) -> str:
    """Return the first value of a header, or an empty string."""
    return next((value for each, value in fields if each.lower() == name.lower()), "")
