"""Decode the ICMP and ICMPv6 errors that quote a TCP segment with scapy, and count them with limited memory."""

from __future__ import annotations

import ipaddress
import logging
from collections.abc import Mapping
from functools import cache
from types import ModuleType
from typing import NamedTuple

from meshkit.diagnosis.capture.packet import Packet
from meshkit.diagnosis.capture.pod.packet_truncation import QUOTED_TCP, count_kept_bytes, find_payload, find_quote
from meshkit.diagnosis.capture.segment import CUT_SHORT, NOT_TCP, TCP, V4, Address, SkippedError
from meshkit.probes.transport.icmp_packets import get_reason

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
