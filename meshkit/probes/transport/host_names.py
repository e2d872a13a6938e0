"""Convert international host names to ASCII as curl and dig do (UTS 46, nontransitional).

Python's codec implements the older IDNA2003, which turns faß.de into fass.de, a different domain. The package idna is
not in the agent's archive.
"""

from __future__ import annotations

import re
import stringprep
import unicodedata

# Maximum lengths without a final dot (RFC 1035, 2.3.4).
MAX_NAME = 253
MAX_LABEL = 63

_JOINERS = "\u200c\u200d"
_DEVIATIONS = f"ßς{_JOINERS}"
"""Characters that IDNA2003 replaces or removes, and IDNA2008 keeps."""

_FORBIDDEN = re.compile(r"[^-_a-z0-9\x80-\U0010ffff]")


def to_ascii(name: str) -> str:
    """Return an international name in Punycode, and an ASCII name unchanged. Raise ValueError if it is invalid."""
    if name.isascii():
        return name
    if len(name.removesuffix(".")) > MAX_NAME:
        raise ValueError(f"the host name has more than {MAX_NAME} characters")
    mapped = unicodedata.normalize("NFKC", "".join(map(_map, unicodedata.normalize("NFKC", name))))
    return ".".join(map(_encode, mapped.replace("\u3002", ".").split(".")))


def _map(character: str) -> str:
    if character in _DEVIATIONS:
        return character
    return "" if stringprep.in_table_b1(character) else character.casefold()


def _encode(label: str) -> str:
    encoded = label if label.isascii() else f"xn--{label.encode('punycode').decode()}"
    if _FORBIDDEN.search(label) or len(encoded) > MAX_LABEL or not all(c.isprintable() or c in _JOINERS for c in label):
        raise ValueError(f"{label!r} is not a valid part of a host name")
    return encoded
