"""Find the IP packet below the headers of WAN links and Wi-Fi with scapy, which is too slow for the common headers."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache
from typing import Any

PPP, PPP_HDLC, RADIOTAP = 9, 50, 127
LINK_TYPES = frozenset({PPP, PPP_HDLC, RADIOTAP})
ETHER_TYPES = (b"\x88\x47", b"\x88\x64")
"""MPLS and PPPoE."""

MAX_HEADERS, IP_HEAD = 256, 20
"""The number of a frame's bytes that scapy reads, and the minimum size of an IP header."""


def find_ip(data: bytes, kind: int | bytes) -> int | None:
    """Return the offset of the IP header, or None. ``kind`` is one of LINK_TYPES or ETHER_TYPES."""
    parse = _load_parsers()[kind]
    try:
        layers = list(parse(data[:MAX_HEADERS]).iterpayloads())
    except Exception:  # noqa: BLE001 - scapy raises many exceptions for invalid headers
        return None
    found = next((layer for layer in layers if layer.name in ("IP", "IPv6")), None)
    return None if found is None else data.find(found.original[:IP_HEAD])


@cache
def _load_parsers() -> dict[int | bytes, Callable[[bytes], Any]]:
    logging.getLogger("scapy").setLevel(logging.CRITICAL)  # meshkit reports problems itself
    from scapy.contrib import mpls  # noqa: PLC0415 - importing the layers takes a second
    from scapy.layers import dot11, ppp  # noqa: PLC0415

    links: dict[int | bytes, Any] = {PPP: ppp.PPP, PPP_HDLC: ppp.PPP, RADIOTAP: dot11.RadioTap}
    return {**links, **dict(zip(ETHER_TYPES, (mpls.MPLS, ppp.PPPoE), strict=True))}
