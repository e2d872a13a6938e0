"""Remove secrets from messages, which can quote a library, a program or a server.

Code that reads a credential calls ``remember``, because most tokens can't be recognized by their form.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import lru_cache
from typing import Literal

from meshkit.base.redaction.known_secrets import KnownSecrets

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
    from meshkit.base.redaction import secret_patterns  # noqa: PLC0415 - compiling the patterns would slow down each start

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
