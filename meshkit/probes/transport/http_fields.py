"""Parse the HTTP headers that users give to probes."""

from __future__ import annotations

import re

from meshkit.base.redaction.messages import shorten

TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
FIELD = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*([^\x00-\x08\x0a-\x1f\x7f]*)")

CONNECTION = frozenset({"connection", "keep-alive", "transfer-encoding", "upgrade", "content-length", "te"})
"""Headers that users can't set, because HTTP/1.1 and HTTP/2 need their own values."""

Fields = tuple[tuple[str, str], ...]
"""Headers with lowercase names."""


def parse_header(header: str) -> tuple[str, str]:
    """Return the lowercase name and the value of ``Name: value``, or raise ValueError."""
    match = FIELD.fullmatch(header)
    if match is None:
        name = shorten(header.partition(":")[0], 40)
        raise ValueError(f"header {name!r} does not have the form 'Name: value' without control characters")
    name = match[1].lower()
    if name in CONNECTION:
        raise ValueError(f"can't set header {name}: meshkit manages the connection itself")
    return name, match[2].strip()
