"""Convert the arguments of Python programs to the forms that the command line passes."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypedDict

Duration = str | float
"""Seconds, or a text such as ``200ms``."""

File = str | os.PathLike[str]
Passphrase = str | bytes | None


class Load(TypedDict, total=False):
    """The ``connections`` and ``duration`` of bandwidth tests, their cap on bytes, and whether to skip the way back."""

    connections: int
    duration: Duration
    max_bytes: str | int
    one_way: bool


def as_texts(given: str | Iterable[str]) -> tuple[str, ...]:
    """Return one or several texts as a tuple. Raise TypeError for other values, such as a nested list."""
    texts = tuple(filter(None, [given])) if isinstance(given, str) else tuple(given)
    if wrong := [type(text).__name__ for text in texts if not isinstance(text, str)]:
        raise TypeError(f"expected str, not {wrong[0]}")
    return texts


def as_pairs(given: Mapping[Any, object] | Sequence[str]) -> tuple[str, ...]:
    """Return a mapping as ``KEY=VALUE`` texts. A list repeats its key."""
    if not isinstance(given, Mapping):
        return as_texts(given)
    pairs = []
    for key, value in given.items():
        values = value if isinstance(value, list | tuple) else [value]
        pairs += [f"{key}={_format_value(each)}" for each in values]
    return tuple(pairs)


def _format_value(value: object) -> str:
    """Return a nested mapping as YAML on one line, and other values as text."""
    if not isinstance(value, Mapping):
        return str(value)
    items = (f"{key}: {json.dumps(each, ensure_ascii=False, default=os.fspath)}" for key, each in value.items())
    return f"{{{', '.join(items)}}}"


def as_bytes(passphrase: Passphrase) -> bytes | None:
    """Return a passphrase without a final newline, like one from a file, or None if it is empty."""
    if not isinstance(passphrase, Passphrase):
        raise TypeError(f"expected a passphrase as str or bytes, not {type(passphrase).__name__}")
    encoded = passphrase.encode() if isinstance(passphrase, str) else passphrase or b""
    return encoded.rstrip(b"\r\n") or None
