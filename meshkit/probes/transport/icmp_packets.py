"""Parse ICMP messages and the packets inside ICMP errors.

The library scapy would take 300 us per packet and delay other probes.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

V4 = 4
V6 = 6
ICMP = 1
ICMPV6 = 58
TCP = 6
ECHO = {V4: 8, V6: 128}
ECHO_REPLY = {V4: 0, V6: 129}
TOO_BIG = {V4: (3, 4), V6: (2, 0)}
HEADER = 8
V6_HEADER = 40

_REFUSED = {(V4, 3, 2), (V4, 3, 3), (V6, 1, 4)}
_PROHIBITED = {(V4, 3, 9), (V4, 3, 10), (V4, 3, 13), (V6, 1, 1), (V6, 1, 5), (V6, 1, 6)}
_BY_TYPE = {(V4, 3): "unreachable", (V4, 11): "ttl_exceeded", (V4, 12): "unreachable"} | {
    (V6, 1): "unreachable",
    (V6, 2): "too_big",
    (V6, 3): "ttl_exceeded",
    (V6, 4): "unreachable",
}


class Echo(NamedTuple):
    """An echo reply, or the start of an echo request inside an ICMP error."""

    ident: int
    sequence: int
    payload: bytes


class IcmpError(NamedTuple):
    """An ICMP error. ``mtu`` is the next hop's MTU or 0, and ``original`` is the start of the packet that caused it."""

    reason: str
    mtu: int
    protocol: int
    original: bytes


def get_reason(version: int, kind: int, code: int) -> str:
    """Return the reason for an ICMP error, or an empty string for other messages."""
    if (version, kind, code) in _REFUSED:
        return "refused"
    if (version, kind, code) in _PROHIBITED:
        return "prohibited"
    if version == V4 and (kind, code) == TOO_BIG[V4]:
        return "too_big"
    return _BY_TYPE.get((version, kind), "")


def remove_ipv4_header(packet: bytes) -> bytes:
    """Remove the header of an IPv4 packet."""
    return packet[(packet[0] & 15) * 4 :] if packet else b""


def parse_echo(message: bytes, kind: int) -> Echo | None:
    """Parse an ICMP echo message of type ``kind``. Return None for other messages."""
    if len(message) < HEADER or message[0] != kind or message[1]:
        return None
    ident, sequence = struct.unpack_from("!HH", message, 4)
    return Echo(ident, sequence, message[HEADER:])


def parse_error(version: int, message: bytes) -> IcmpError | None:
    """Parse an ICMP error. Return None for other messages."""
    inner = message[HEADER:]
    if len(inner) < (V6_HEADER if version == V6 else 20) or inner[0] >> 4 != version:
        return None
    reason = get_reason(version, message[0], message[1])
    if not reason:
        return None
    if version == V4:
        return IcmpError(reason, int.from_bytes(message[6:8], "big"), inner[9], remove_ipv4_header(inner))
    return IcmpError(reason, int.from_bytes(message[4:8], "big"), inner[6], inner[V6_HEADER:])


def calculate_checksum(data: bytes) -> int:
    """Return the internet checksum (RFC 1071)."""
    padded = data if len(data) % 2 == 0 else data + b"\x00"
    total: int = sum(struct.unpack(f"!{len(padded) // 2}H", padded))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return 0xFFFF - total
