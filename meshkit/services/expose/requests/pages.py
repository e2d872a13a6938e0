"""Parse the page ``/requests`` of a proxy. Its texts come from callers, so escape them again."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, get_args, get_type_hints

from meshkit.services.expose.pod.envoy_lines import escape
from meshkit.services.expose.pod.proxy_view import Json
from meshkit.services.expose.pod.record_format import Entry

FIELD_TYPES = get_type_hints(Entry)


@dataclass(frozen=True)
class ProxyPage:
    """The entries of one side of a proxy. ``read_at`` is this machine's monotonic time.

    The proxy has dropped no failed or long request of the last ``complete_s``.
    """

    datacenter: str
    pod: str
    read_at: float
    complete_s: float
    entries: Sequence[Entry]


def parse(page: Json, *, datacenter: str, pod: str, read_at: float) -> ProxyPage:
    """Return a page. Raise ValueError if it is invalid, but ignore the fields of later releases."""
    try:
        entries = [
            Entry(**{name: _convert(each[name], kind) for name, kind in FIELD_TYPES.items() if name in each})
            for each in page["requests"]
        ]
        return ProxyPage(datacenter, pod, read_at, _convert(page["complete_s"], float), entries)
    except (KeyError, TypeError, OverflowError) as error:
        raise ValueError("a field is missing or has the wrong type") from error


def _convert(value: Any, kind: Any) -> Any:
    if kind is str:
        return escape(str(value))
    if kind in (int, float) and math.isfinite(value):
        return kind(value)
    if value not in get_args(kind):
        raise ValueError("a field has an unknown value")
    return value
