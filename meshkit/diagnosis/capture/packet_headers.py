"""Find the IP packet in a frame, and parse its IP and TCP headers, or the ICMP error that quotes them.

The packet lies below link-layer headers, VLAN tags and the tunnels of cluster networks. The common headers are skipped
by their offsets, because scapy is too slow for them. scapy parses the rare ones, of WAN links and Wi-Fi. See
https://www.tcpdump.org/linktypes.html.

Lengths come from the headers, because the captured packets are truncated. TCP segments are parsed directly, which is
fast enough for a busy gateway. scapy decodes the ICMP and ICMPv6 errors, so their rate is limited. They are counted
with limited memory.
"""

from __future__ import annotations

import ipaddress
import logging
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import cache, lru_cache, partial
from types import ModuleType
from typing import Any, NamedTuple

from meshkit.diagnosis.capture.pcap_files import Frame
from meshkit.diagnosis.capture.pod.captured_packets import (
    OUTGOING,
    QUOTED_TCP,
    Packet,
    Point,
    count_kept_bytes,
    find_payload,
    find_quote,
)
from meshkit.probes.transport.icmp_packets import get_reason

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
NO_IP_PACKET = b"\0"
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
        return Packet(frame.time_ns, outgoing, size, NO_IP_PACKET)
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


FIN = 0x01
SYN = 0x02
RST = 0x04
ACK = 0x10
TCP = 6
V6_EXTENSIONS = (0, 43, 44, 60)
V6_FRAGMENT = 44
END_OF_OPTIONS = 0
NO_OPTION = 1
TCP_HEAD = 20

NOT_IP = "not IP"
NOT_TCP = "not TCP"
PART_OF_A_PACKET = "fragments"
CUT_SHORT = "cut short"

# scapy would take 110 us per packet, which is too slow for a busy gateway.
_V4 = struct.Struct("!BxHxxHxB2x4s4s")
_TCP = struct.Struct("!HHIIBBH")
Address = bytes
"""An IP address in binary form: 4 bytes for IPv4 or 16 bytes for IPv6."""


@dataclass(slots=True)
class TcpSegment:
    """A TCP segment. ``length`` is the payload's original length, and ``payload`` is its captured part.

    ``id`` is the identification in an IPv4 header.
    """

    time_ns: int
    outgoing: bool | None
    source: Address
    source_port: int
    destination: Address
    destination_port: int
    sequence: int
    flags: int
    window: int
    length: int
    payload: bytes
    mss: int | None = None
    acknowledged: int = 0
    id: bytes = b""


class SkippedError(ValueError):
    """The packet can't be analyzed. The message is the reason, such as NOT_IP."""


def parse_segment(packet: Packet) -> TcpSegment:
    """Parse a packet's TCP segment. Raise SkippedError if the packet has no TCP segment or is truncated too much."""
    data = packet.data
    version = data[0] >> 4 if data else V4
    if version not in (V4, V6):
        raise SkippedError(NOT_IP)
    if len(data) < V4_HEAD:
        raise SkippedError(CUT_SHORT)
    begin, total, source, destination = _v4(data) if version == V4 else _v6(data)
    if len(data) < begin + TCP_HEAD:
        raise SkippedError(CUT_SHORT)
    source_port, destination_port, sequence, acknowledged, offset, flags, window = _TCP.unpack_from(data, begin)
    head = begin + 4 * (offset >> 4)
    # With segmentation offload, packets can be larger than 64 KiB and have a length of 0 in the header.
    end = total or packet.size
    if head < begin + TCP_HEAD or end < head:
        raise SkippedError(CUT_SHORT)
    return TcpSegment(
        time_ns=packet.time_ns,
        outgoing=packet.outgoing,
        source=source,
        source_port=source_port,
        destination=destination,
        destination_port=destination_port,
        sequence=sequence,
        flags=flags,
        window=window,
        length=end - head,
        payload=data[head:end],
        mss=_mss(data[begin + TCP_HEAD : head]) if flags & SYN else None,
        acknowledged=acknowledged,
        id=data[4:6] if version == V4 else b"",
    )


def _v4(data: bytes) -> tuple[int, int, Address, Address]:
    """Parse an IPv4 header. Return the TCP header's offset, the packet's length, the source and the destination."""
    first, total, fragment, protocol, source, destination = _V4.unpack_from(data)
    begin = 4 * (first & 0x0F)
    if begin < V4_HEAD:
        raise SkippedError(CUT_SHORT)
    if protocol != TCP:
        raise SkippedError(NOT_TCP)
    if fragment & 0x1FFF:
        raise SkippedError(PART_OF_A_PACKET)
    return begin, total, source, destination


def _v6(data: bytes) -> tuple[int, int, Address, Address]:
    """Parse an IPv6 header like ``_v4``. Skip its extension headers (RFC 8200)."""
    if len(data) < V6_HEAD:
        raise SkippedError(CUT_SHORT)
    protocol = data[6]
    begin = V6_HEAD
    while protocol in V6_EXTENSIONS:
        if len(data) < begin + 8:
            raise SkippedError(CUT_SHORT)
        if protocol == V6_FRAGMENT and int.from_bytes(data[begin + 2 : begin + 4], "big") >> 3:
            raise SkippedError(PART_OF_A_PACKET)
        protocol = data[begin]
        begin = begin + 8 + 8 * data[begin + 1]
    if protocol != TCP:
        raise SkippedError(NOT_TCP)
    length = int.from_bytes(data[4:6], "big")
    return begin, V6_HEAD + length if length else 0, data[8:24], data[24:40]


def _mss(options: bytes) -> int | None:
    """Return the maximum segment size (MSS) from TCP options, or None."""
    while len(options) >= 4 and options[0] != END_OF_OPTIONS:  # noqa: PLR2004 - the option's size
        if options.startswith(b"\2\4"):
            return int.from_bytes(options[2:4], "big")
        options = options[1 if options[0] == NO_OPTION else max(2, options[1]) :]
    return None


MAX_BURST = 2000
MAX_RATE = 100
"""The errors to decode per second of the capture, after MAX_BURST. scapy takes up to 1 ms for each."""

MAX_DIFFERENT = 16
"""The number of different errors that one count holds. The rarest errors keep only their reason."""

TOO_MANY = "ICMP errors over the limit"
NANOSECONDS = 1e9


class IcmpError(NamedTuple):
    """An ICMP error. ``reason`` has the same values as in probes, such as ``too_big`` or ``prohibited``.

    ``destination`` is where the quoted packet was going. ``mtu`` is the next hop's MTU, if the error reports one.
    """

    reason: str
    type: int | None = None
    code: int | None = None
    sender: Address = b""
    destination: Address = b""
    mtu: int | None = None


class Quote(NamedTuple):
    """The ends and the sequence number of the TCP segment that caused an error."""

    source: Address
    source_port: int
    destination: Address
    destination_port: int
    sequence: int


def add_errors(counts: dict[IcmpError, int], more: Mapping[IcmpError, int]) -> None:
    """Add the numbers of ``more`` to ``counts``."""
    for error, number in more.items():
        counts[error] = counts.get(error, 0) + number
        detailed = [each for each in counts if each.sender]
        if len(detailed) > MAX_DIFFERENT:
            rarest = min(detailed, key=lambda each: counts[each])  # the oldest, so that a new error can become frequent
            rest = IcmpError(rarest.reason)
            counts[rest] = counts.get(rest, 0) + counts.pop(rarest)


class ErrorDecoder:
    """Decode the errors of one capture. The limit uses the packets' times, so a file always gives the same result."""

    def __init__(self) -> None:
        self._allowed: float = MAX_BURST
        self._last_ns = 0

    def decode(self, packet: Packet) -> tuple[IcmpError, Quote]:
        """Decode a packet that has a quote. Raise SkippedError over the limit, or if the quote names no TCP ports."""
        quote = packet.data[find_quote(packet.data) :]
        head, protocol = find_payload(quote)
        if head and protocol != TCP:
            raise SkippedError(NOT_TCP)
        if not head or len(quote) < head + QUOTED_TCP:
            raise SkippedError(CUT_SHORT)
        self._use_allowance(packet.time_ns)
        return _dissect(packet.data[: count_kept_bytes(packet.data)])

    def _use_allowance(self, time_ns: int) -> None:
        passed_s = max(0, time_ns - self._last_ns) / NANOSECONDS
        self._last_ns = max(self._last_ns, time_ns)
        self._allowed = min(MAX_BURST, self._allowed + passed_s * MAX_RATE)
        if self._allowed < 1:
            raise SkippedError(TOO_MANY)
        self._allowed -= 1


def _dissect(data: bytes) -> tuple[IcmpError, Quote]:
    inet, inet6 = _load_layers()
    version = data[0] >> 4
    try:
        outer = inet.IP(data) if version == V4 else inet6.IPv6(data)
        quoted = outer[inet.IPerror if version == V4 else inet6.IPerror6]
        tcp = quoted[inet.TCPerror]
    except Exception as error:  # scapy raises many exceptions for invalid headers
        raise SkippedError(CUT_SHORT) from error
    message = quoted.underlayer
    reason = get_reason(version, message.type, message.code)
    mtu = None
    if reason == "too_big":
        mtu = message.nexthopmtu if version == V4 else message.mtu
    quote = Quote(
        source=_pack(quoted.src),
        source_port=tcp.sport,
        destination=_pack(quoted.dst),
        destination_port=tcp.dport,
        sequence=tcp.seq,
    )
    found = IcmpError(
        reason,
        type=message.type,
        code=message.code,
        sender=_pack(outer.src),
        destination=quote.destination,
        mtu=mtu or None,  # routers that are older than RFC 1191 send 0
    )
    return found, quote


def _pack(address: str) -> Address:
    return ipaddress.ip_address(address).packed


@cache
def _load_layers() -> tuple[ModuleType, ModuleType]:
    logging.getLogger("scapy").setLevel(logging.CRITICAL)  # meshkit reports problems itself
    from scapy.layers import inet, inet6  # noqa: PLC0415 - importing the layers takes a second

    return inet, inet6
