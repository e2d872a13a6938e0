"""Compare DNS records by their meaning instead of their text."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable


def normalize(records: Iterable[str]) -> frozenset[str]:
    """Return the records in one notation, so that ``2001:DB8:0:0:0:0:0:A`` equals ``2001:db8::a``."""
    return frozenset(map(_normalize_record, records))


def _normalize_record(record: str) -> str:
    if '"' in record:  # quoted text is case-sensitive, unlike names (RFC 4343)
        return record
    try:
        return str(ipaddress.ip_address(record))
    except ValueError:
        return record.lower().removesuffix(".")
