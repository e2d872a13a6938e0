"""Find the IP packet below the headers of WAN links and Wi-Fi with scapy, which is too slow for the common headers."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache, lru_cache, partial
from typing import Any

PPP = 9
PPP_HDLC = 50
RADIOTAP = 127
LINK_TYPES = frozenset({PPP, PPP_HDLC, RADIOTAP})
ETHER_TYPES = (b"\x88\x47", b"\x88\x64")
"""MPLS and PPPoE."""

# The number of a frame's bytes that scapy reads, and the minimum size of an IP header.
MAX_HEADERS = 256
IP_HEAD = 20

SNAP = b"\xaa\xaa\3"
"""The header before an IP packet in Wi-Fi (RFC 1042). Beacons and encrypted frames lack it, and take 1 ms each."""


def find_ip(data: bytes, kind: int | bytes) -> int | None:
    """Return the offset of the IP header, or None. ``kind`` is one of LINK_TYPES or ETHER_TYPES."""
    head = data[:MAX_HEADERS]
    return None if kind == RADIOTAP and SNAP not in head else _parse(head, kind)


@lru_cache(maxsize=4096)  # a file that exceeds the limit of expansion repeats the frames in gzip's window of 32 KiB
def _parse(head: bytes, kind: int | bytes) -> int | None:
    parse = _load_parsers()[kind]
    try:
        layers = list(parse(head).iterpayloads())
    except Exception:  # noqa: BLE001 - scapy raises many exceptions for invalid headers
        return None
    found = next((layer for layer in layers if layer.name in ("IP", "IPv6")), None)
    return None if found is None else head.find(found.original[:IP_HEAD])


@cache
def _load_parsers() -> dict[int | bytes, Callable[[bytes], Any]]:
    logging.getLogger("scapy").setLevel(logging.CRITICAL)  # meshkit reports problems itself
    from scapy.contrib import mpls  # noqa: PLC0415 - importing the layers takes a second
    from scapy.layers import dot11, inet, inet6, ppp  # noqa: PLC0415

    links: dict[int | bytes, Any] = {PPP: ppp.PPP, PPP_HDLC: ppp.PPP, RADIOTAP: dot11.RadioTap}
    links.update(zip(ETHER_TYPES, (mpls.MPLS, ppp.PPPoE), strict=True))
    return {kind: partial(layer, stop_dissection_after=(inet.IP, inet6.IPv6)) for kind, layer in links.items()}
