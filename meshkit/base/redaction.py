"""Make texts safe to show. They can quote a library, a program or a server.

``redact`` removes secrets in two ways. Code that reads a credential calls ``remember``, because most tokens can't be
recognized by their form, and ``KnownSecrets`` then finds the credential in all its encodings. ``secret_patterns`` finds
other values that look like secrets. Neither recognizes a part of a secret, so cut texts only with ``shorten``.

The search for known secrets compares the text only at every fifth position with parts of the secrets (Wu and Manber,
1994). This is much faster than a regular expression with all secrets.

``escape_controls`` makes control characters visible, so that a terminal shows them instead of obeying them.
It keeps line breaks, so texts that must be one line also pass through ``escape_breaks``.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Callable, Iterator, Mapping
from functools import lru_cache
from typing import Literal
from urllib.parse import quote

STEP = 5
BLOCK = 4
MIN_SECRET_LENGTH = STEP + BLOCK - 1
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
    if len(value.strip()) < MIN_SECRET_LENGTH or (CERTIFICATE in value and PRIVATE not in value):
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


NO_FIELD = re.compile(
    r"(?<!<redacted):(?= (?!(?i:bearer|basic|digest|token|negotiate) )[A-Za-z][a-z']{0,14} -{0,2}[a-z])"
    r"|[:=](?=(?:PASSWORD|FILE|TOKEN)(?:[\s@]|$))"
)
"""A separator before a sentence, as in "passphrase: Permission denied", or before a placeholder of a hint."""

# Noncharacters of Unicode hide these separators from the patterns.
HIDE = str.maketrans(":=", "\ufdd0\ufdd1")
SHOW = str.maketrans("\ufdd0\ufdd1", ":=")

_remembered: set[str] = set()


def remember(*secrets: object) -> None:
    """Remove these secrets from all later messages. Ignore values that are not text, such as a file's null fields."""
    _remembered.update([secret for secret in secrets if isinstance(secret, str)])


def forget_all() -> None:
    """Forget the remembered secrets."""
    _remembered.clear()


def redact(text: str) -> str:
    """Return the text without remembered secrets, and without values that look like secrets."""
    if not text.strip():
        return text
    from meshkit.base import secret_patterns  # noqa: PLC0415 - compiling the patterns would slow down each start

    hidden = NO_FIELD.sub(lambda found: found[0].translate(HIDE), replace_remembered(text, format_mark))
    return secret_patterns.replace(hidden, format_mark).translate(SHOW)


def shorten(text: str, limit: int, *, keep: Literal["start", "end", "last lines"] = "start") -> str:
    """Return ``limit`` characters or lines of a text.

    Remove secrets first, because ``redact`` can't recognize a part of a secret.
    """
    if keep == "last lines":
        return "\n".join(redact(text).splitlines()[-limit:])
    return redact(text)[:limit] if keep == "start" else redact(text)[-limit:]


def replace_remembered(text: str, write: Callable[[str], str]) -> str:
    """Return the text, with each remembered secret replaced by the result of ``write(kind)``."""
    return _index(frozenset(_remembered)).replace(text, lambda _: write("credential"))


def format_mark(kind: str) -> str:
    """Return the text that stands in the place of a secret."""
    return f"<redacted: {kind}>"


@lru_cache(maxsize=1)
def _index(secrets: frozenset[str]) -> KnownSecrets:
    return KnownSecrets({str(number): secret for number, secret in enumerate(secrets)})


LAYOUT = re.compile(r"[\u2028-\u202e\u2066-\u2069]")
"""Unicode's separators of lines, and the characters that change the direction of the following text."""

CONTROL = re.compile(rf"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff]|\r(?!\n)|{LAYOUT.pattern}")
"""Control characters except tabs and line ends, and surrogates, which can't be encoded."""

BREAK = re.compile(r"[\r\n]")


def escape_controls(text: str, pattern: re.Pattern[str] = CONTROL) -> str:
    """Return the text with control characters in JSON's notation, so that a JSON document keeps its meaning."""
    return pattern.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def escape_breaks(text: str) -> str:
    """Return a name or a message with visible line breaks, so that no part of it can pass for another line."""
    return escape_controls(escape_controls(text, BREAK), LAYOUT)


def escape_line(text: str) -> str:
    """Return the text as one line without control characters, such as for a table's cell."""
    return escape_controls(re.sub(r"\r?\n|\t", " ", text))
