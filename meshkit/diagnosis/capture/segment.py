"""Parse IP and TCP headers. Lengths come from the headers, because the captured packets are truncated."""

from __future__ import annotations

import struct
from dataclasses import dataclass

from meshkit.diagnosis.capture.packet import Packet

FIN = 0x01
SYN = 0x02
RST = 0x04
ACK = 0x10
TCP = 6
V4 = 4
V6 = 6
V6_EXTENSIONS = (0, 43, 44, 60)
V6_FRAGMENT = 44
END_OF_OPTIONS = 0
NO_OPTION = 1
V4_HEAD = 20
V6_HEAD = 40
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
