"""Make control characters visible, so that a terminal shows them instead of obeying them."""

from __future__ import annotations

import re

CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff]|\r(?!\n)")
"""Control characters except tabs and line ends, and surrogates, which can't be encoded."""


def escape_controls(text: str) -> str:
    """Return the text with control characters in JSON's notation, so that a JSON document keeps its meaning."""
    return CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def escape_line(text: str) -> str:
    """Return the text as one line without control characters, such as for a table's cell."""
    return escape_controls(re.sub(r"\r?\n|\t", " ", text))
