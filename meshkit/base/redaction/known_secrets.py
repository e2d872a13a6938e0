"""Replace known secrets in a text.

The search compares the text only at every fifth position with parts of the secrets (Wu and Manber, 1994). This is much
faster than a regular expression with all secrets.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterator, Mapping
from urllib.parse import quote

STEP = 5
BLOCK = 4
MIN_LENGTH = STEP + BLOCK - 1
"""Minimum length of a secret in characters. Shorter values are not replaced, because they may be ordinary words."""

KEY_LINE = 32
WORD = re.compile(r"[A-Za-z0-9+/_=-]{20,}")
"""Pattern for possible tokens within a longer secret, such as a configuration file."""

JSON_DEPTH = 3
"""How often a secret may be escaped. A JSON document can contain settings as text, and be part of a log in JSON."""

GO_ESCAPES = str.maketrans({"<": r"\u003c", ">": r"\u003e", "&": r"\u0026"})
"""The characters that Go's encoding/json also escapes. It leaves letters outside of ASCII as they are."""

CERTIFICATE = "-----BEGIN CERTIFICATE-----"
PRIVATE = "PRIVATE KEY-----"


class KnownSecrets:
    """A set of known secrets to replace in texts, including encoded forms of the secrets."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._names: dict[str, str] = {}
        for name, value in values.items():
            for form in _encode(value):
                self._names.setdefault(form, name)
        self._blocks: dict[str, list[tuple[int, str]]] = {}
        longest_first = sorted(self._names, key=len, reverse=True)
        for before in reversed(range(STEP)):  # find the leftmost secret first
            for form in longest_first:
                self._blocks.setdefault(form[before : before + BLOCK], []).append((before, form))

    def replace(self, text: str, write: Callable[[str], str]) -> str:
        """Return the text, with each known secret replaced by the result of ``write(name)`` for the secret's name."""
        parts: list[str] = []
        end = 0
        for place in range(0, len(text), STEP):
            for before, form in self._blocks.get(text[place : place + BLOCK], ()):
                begin = place - before
                if begin >= end and text.startswith(form, begin):
                    parts += (text[end:begin], write(self._names[form]))
                    end = begin + len(form)
        return "".join((*parts, text[end:]))


def _encode(value: str) -> Iterator[str]:
    """Yield the forms in which a secret can occur in texts, such as base64. Skip certificates and short values."""
    if len(value.strip()) < MIN_LENGTH or (CERTIFICATE in value and PRIVATE not in value):
        return
    for raw in {value, value.strip()}:
        data = raw.encode(errors="replace")
        yield from (raw, *_escape_json(raw), repr(data)[2:-1], quote(data, safe=""), base64.b64encode(data).decode())
    if PRIVATE in value:
        for block in re.findall(r"-----BEGIN [A-Z ]*PRIVATE KEY-----\s*(.*?)\s*-----END", value, re.DOTALL):
            yield from (line for line in block.split() if len(line) >= KEY_LINE)
    else:
        yield from (word for word in WORD.findall(value) if re.search(r"\d", word) and re.search(r"[A-Za-z]", word))


def _escape_json(value: str) -> Iterator[str]:
    """Yield the forms of a secret in JSON strings from Python and Go, also in strings that contain JSON."""
    unicode = json.dumps(value, ensure_ascii=False)[1:-1]
    for first in (json.dumps(value)[1:-1], unicode, unicode.translate(GO_ESCAPES)):
        form = first
        for _ in range(JSON_DEPTH):
            yield form
            form = json.dumps(form, ensure_ascii=False)[1:-1]
