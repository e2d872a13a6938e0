"""Find the IP packet in a frame, below link-layer headers, VLAN tags and the tunnels of cluster networks.

The common headers are skipped by their offsets, because scapy is too slow for them. scapy parses the rare ones, of WAN
links and Wi-Fi. See https://www.tcpdump.org/linktypes.html.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cache, lru_cache, partial
from typing import Any

from meshkit.diagnosis.capture.pcap_files import Frame
from meshkit.diagnosis.capture.pod.captured_packets import OUTGOING, Packet, Point

PPP = 9
PPP_HDLC = 50
RADIOTAP = 127
RARE_LINK_TYPES = frozenset({PPP, PPP_HDLC, RADIOTAP})
RARE_ETHER_TYPES = (b"\x88\x47", b"\x88\x64")
"""MPLS and PPPoE."""

# The number of a frame's bytes that scapy reads, and the minimum size of an IP header.
MAX_HEADERS = 256
IP_HEAD = 20

SNAP = b"\xaa\xaa\3"
"""The header before an IP packet in Wi-Fi (RFC 1042). Beacons and encrypted frames lack it, and take 1 ms each."""


def find_rare_ip(data: bytes, kind: int | bytes) -> int | None:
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
    links.update(zip(RARE_ETHER_TYPES, (mpls.MPLS, ppp.PPPoE), strict=True))
    return {kind: partial(layer, stop_dissection_after=(inet.IP, inet6.IPv6)) for kind, layer in links.items()}


ETHERNET = 1
LINUX_SLL = 113
LINUX_SLL2 = 276
NFLOG = 239
HEADER_SIZES = {0: 4, 108: 4, 12: 0, 14: 0, 101: 0, 228: 0, 229: 0}
"""The link types that have only IP after a header of fixed size: BSD loopback and raw IP."""

LINK_TYPES = frozenset({ETHERNET, LINUX_SLL, LINUX_SLL2, NFLOG, *HEADER_SIZES, *RARE_LINK_TYPES})
IP_TYPES = (b"\x08\0", b"\x86\xdd")
VLAN_TYPES = (b"\x81\0", b"\x88\xa8", b"\x91\0")
BRIDGED = b"\x65\x58"
"""The EtherType with which tunnels announce an Ethernet frame."""

IP_IN_IP = (4, 41)
UDP = 17
GRE = 47

# Flannel and Cilium use port 8472 for VXLAN.
VXLAN_PORTS = (4789, 8472)
GENEVE_PORT = 6081

V4 = 4
V6 = 6
V4_HEAD = 20
V6_HEAD = 40
NOT_IP = b"\0"
NFLOG_PAYLOAD = 9
MAX_TUNNELS = 4
MAX_TAGS = 8


def extract_packet(frame: Frame) -> Packet:
    """Return the innermost IP packet of a frame. Its data is NOT_IP if the frame contains no IP."""
    data = frame.data
    outgoing = frame.outgoing
    if frame.link == ETHERNET:
        begin = _skip_tags(data, data[12:14], 14)
    elif frame.link == LINUX_SLL:
        begin = _skip_tags(data, data[14:16], 16)
        outgoing = int.from_bytes(data[:2]) == OUTGOING
    elif frame.link == LINUX_SLL2:
        begin = _skip_tags(data, data[:2], 20)
        outgoing = int.from_bytes(data[10:11]) == OUTGOING
    elif frame.link in RARE_LINK_TYPES:
        begin = find_rare_ip(data, frame.link)
    else:
        begin = _skip_nflog(data) if frame.link == NFLOG else HEADER_SIZES.get(frame.link)
    size = max(frame.size, len(data))
    if begin is None:
        return Packet(frame.time_ns, outgoing, size, NOT_IP)
    head = _describe_link(frame.link, data[:begin])
    tunnels = 0
    while tunnels < MAX_TUNNELS and (inner := _enter_tunnel(data, begin)):
        begin = inner
        tunnels = tunnels + 1
    point = Point((frame.interface, outgoing, head, tunnels), is_exact=frame.link not in (LINUX_SLL, NFLOG))
    return Packet(time_ns=frame.time_ns, outgoing=outgoing, size=max(0, size - begin), data=data[begin:], point=point)


def _describe_link(link: int, head: bytes) -> bytes:
    """Return the part of a link-layer header that tells interfaces apart. Cooked addresses have random padding."""
    if link == LINUX_SLL:
        return head[: 6 + min(8, int.from_bytes(head[4:6]))] + head[14:]
    if link == LINUX_SLL2:
        return head[4:11] + head[20:]
    is_variable = link in (NFLOG, RADIOTAP) or head[12:14] in RARE_ETHER_TYPES
    return b"" if is_variable else head


def _skip_tags(data: bytes, kind: bytes, begin: int) -> int | None:
    """Return the offset of the IP header, or None. ``kind`` is the EtherType of the data at ``begin``."""
    if kind == BRIDGED:
        kind = data[begin + 12 : begin + 14]
        begin = begin + 14
    for _ in range(MAX_TAGS):
        if kind not in VLAN_TYPES:
            break
        kind = data[begin + 2 : begin + 4]
        begin = begin + 4
    if kind in RARE_ETHER_TYPES:
        inner = find_rare_ip(data[begin:], kind)
        return None if inner is None else begin + inner
    return begin if kind in IP_TYPES else None


def _skip_nflog(data: bytes) -> int | None:
    """Return the offset of the packet among NFLOG's attributes. They have the byte order of the capturing host."""
    place = 4
    while place + 4 <= len(data):
        is_big_endian = not data[place + 2]  # all types are below 256
        size = int.from_bytes(data[place : place + 2], "big" if is_big_endian else "little")
        kind = data[place + 3] if is_big_endian else data[place + 2]
        if kind == NFLOG_PAYLOAD:
            return place + 4
        place += max(4, size + -size % 4)
    return None


def _enter_tunnel(data: bytes, begin: int) -> int | None:
    """Return the offset of the IP packet inside the IP packet at ``begin``, or None if that is not a tunnel's."""
    if len(data) < begin + V6_HEAD:
        return None
    version = data[begin] >> 4
    if version == V4 and not int.from_bytes(data[begin + 6 : begin + 8]) & 0x1FFF:
        protocol = data[begin + 9]
        place = begin + max(V4_HEAD, 4 * (data[begin] & 0x0F))
    elif version == V6:
        protocol = data[begin + 6]
        place = begin + V6_HEAD
    else:
        return None
    if protocol in IP_IN_IP:
        return place
    if protocol not in (UDP, GRE) or len(data) < place + V4_HEAD:
        return None
    if protocol == GRE:  # three flags add a checksum, a key and a sequence number (RFC 2890)
        return _skip_tags(data, data[place + 2 : place + 4], place + 4 + 4 * (data[place] & 0xB0).bit_count())
    return _enter_udp_tunnel(data, place)


def _enter_udp_tunnel(data: bytes, begin: int) -> int | None:
    port = int.from_bytes(data[begin + 2 : begin + 4])
    head = begin + 8
    if port == GENEVE_PORT:  # RFC 8926
        return _skip_tags(data, data[head + 2 : head + 4], head + 8 + 4 * (data[head] & 0x3F))
    return _skip_tags(data, BRIDGED, head + 8) if port in VXLAN_PORTS else None
