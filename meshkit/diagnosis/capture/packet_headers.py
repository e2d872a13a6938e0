"""Parse the IP and TCP headers of a packet, or the ICMP error that quotes them.

Lengths come from the headers, because the captured packets are truncated. TCP segments are parsed directly, which is
fast enough for a busy gateway. scapy decodes the ICMP and ICMPv6 errors, so their rate is limited. They are counted
with limited memory.
"""

from __future__ import annotations

import ipaddress
import logging
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from types import ModuleType
from typing import NamedTuple

from meshkit.diagnosis.capture.pod.captured_packets import (
    QUOTED_TCP,
    Packet,
    count_kept_bytes,
    find_payload,
    find_quote,
)
from meshkit.probes.transport.icmp_packets import get_reason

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
