"""Read the request headers of a trace from arguments, files and stdin."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from meshkit.api.python_arguments import as_texts
from meshkit.base.errors import UsageError
from meshkit.base.files import inputs
from meshkit.diagnosis.trace.common.headers import MAX_BYTES, Headers, parse_headers


def read_headers(given: Mapping[str, str] | Sequence[str]) -> Headers:
    """Return the headers of a mapping, or of texts such as ``Name: value``, ``@FILE`` and ``@-``. Raise UsageError."""
    if isinstance(given, Mapping):
        pairs = zip(as_texts(given.keys()), as_texts(given.values()), strict=True)
        return parse_headers(f"{name}: {value}" for name, value in pairs)
    lines = []
    for text in as_texts(given):
        lines += _read_lines(text.removeprefix("@")) if text.startswith("@") else [text]
    return parse_headers(lines)


def _read_lines(name: str) -> list[str]:
    """Return the lines that aren't blank. Errors omit the file's name, which is a secret after ``@$(cat FILE)``."""
    origin = "stdin" if name == "-" else "the file after @"
    hint = "pass a text file with one header on each line, as in: -H @headers.txt"
    try:
        if name == "-":
            content = inputs.read_rest(sys.stdin.buffer, MAX_BYTES) if sys.stdin else b""
        else:
            content = inputs.read_limited(Path(name), MAX_BYTES)
        text = inputs.decode(content)
    except OSError as error:
        raise UsageError(f"--header: can't read {origin}: {error.strerror}", hint) from None
    except ValueError as error:
        raise UsageError(f"--header: can't read {origin}: {error}", hint) from None
    lines = [line.removesuffix("\r") for line in text.split("\n") if line.strip()]
    if not lines:
        raise UsageError(f"--header: {origin} contains no header", hint)
    return lines
