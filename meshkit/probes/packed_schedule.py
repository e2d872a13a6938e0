"""Compress the documents of a schedule that is too large for a ConfigMap. Such a schedule has format 2."""

from __future__ import annotations

import base64
import gzip
import zlib
from collections.abc import Mapping
from typing import Any

PROBES = "probes.json"
WANTED = "wanted.json"

MAX_PLAIN_BYTES = 700_000
"""A ConfigMap holds 1 MiB. Smaller schedules stay in format 1, which earlier releases read."""

MAX_UNPACKED_BYTES = 15 << 20
"""The limit protects agents from damaged ConfigMaps. Their probers accept requests of 16 MiB."""


def pack_text(text: str) -> str:
    """Return a document as a value for ``binaryData``."""
    return base64.b64encode(gzip.compress(text.encode(), mtime=0)).decode()


def read(config_map: Mapping[str, Any] | None, key: str, default: str | None = None) -> str:
    """Return a document of a schedule. Raise KeyError if it is missing, or ValueError if it is damaged."""
    plain = (config_map or {}).get("data") or {}
    packed = ((config_map or {}).get("binaryData") or {}).get(f"{key}.gz")
    if key in plain or packed is None:
        return str(plain[key] if default is None else plain.get(key) or default)
    return unpack_text(packed)


def unpack_text(packed: str) -> str:
    """Return the document in a value of ``binaryData``. Raise ValueError if it is damaged."""
    stream = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    try:
        content = stream.decompress(base64.b64decode(packed), MAX_UNPACKED_BYTES)
    except zlib.error as error:
        raise ValueError("the compressed schedule is damaged") from error
    if not stream.eof:
        raise ValueError("the compressed schedule is incomplete or too large")
    return content.decode()
