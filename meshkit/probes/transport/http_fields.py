"""Parse and format the HTTP headers of probes."""

from __future__ import annotations

import re
from collections.abc import Collection

TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
FIELD = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*([^\x00-\x08\x0a-\x1f\x7f]*)")

FRAMING = frozenset({"transfer-encoding", "upgrade", "content-length", "te"})
"""Headers that users can't set, because HTTP/1.1 and HTTP/2 need their own values."""

MAX_BYTES = 1 << 20
"""The size of the largest body that a probe without ``max_bytes`` searches."""

Fields = tuple[tuple[str, str], ...]
"""Headers with their names as HTTP/1.1 sends them."""


def parse_header(header: str) -> tuple[str, str]:
    """Return the name and the value of ``Name: value``. Raise ValueError without the header, which can be secret."""
    match = FIELD.fullmatch(header)
    if match is None:
        raise ValueError("a header does not have the form 'Name: value' without control characters")
    if match[1].lower() in FRAMING:
        raise ValueError(f"can't set header {match[1].lower()}: meshkit manages the connection itself")
    return match[1], match[2].strip()


def find_value(fields: Fields, name: str) -> str | None:
    """Return the value of the last header with a name in any case."""
    return next((value for spelling, value in reversed(fields) if spelling.lower() == name.lower()), None)


def remove_fields(fields: Fields, names: Collection[str]) -> Fields:
    """Return the headers without those whose lowercase name is in ``names``."""
    return tuple(field for field in fields if field[0].lower() not in names)


def format_head(first_line: str, fields: Fields) -> bytes:
    """Return the start of a request in HTTP/1.1."""
    lines = "".join(f"{name}: {value}\r\n" if value else f"{name}:\r\n" for name, value in fields)
    return f"{first_line}\r\n{lines}\r\n".encode()
