"""Read and change IPv4 packets as a router does, and create ICMP errors (RFC 792 and RFC 1191)."""

from __future__ import annotations

import socket
import struct

HEADER = 20
VERSION_4 = 4
ICMP = 1
TIME_EXCEEDED = 11
UNREACHABLE = 3
FRAGMENTATION_NEEDED = 4
QUOTED = 8
"""Number of bytes after a dropped packet's IP header that an ICMP error includes (RFC 792)."""

ROUTER = socket.inet_aton("10.99.0.253")
"""Address of the emulated router. traceroute shows it as the only hop between clusters."""


def is_ipv4(packet: bytes) -> bool:
    """Return whether a packet has a complete IPv4 header."""
    return len(packet) >= HEADER and packet[0] >> 4 == VERSION_4


def source(packet: bytes) -> bytes:
    """Return a packet's source address as four bytes."""
    return packet[12:16]


def destination(packet: bytes) -> bytes:
    """Return a packet's destination address as four bytes."""
    return packet[16:20]


def decrement_ttl(packet: bytes) -> bytes | None:
    """Return the packet with a decremented TTL and a new checksum (RFC 1624), or None if the TTL expired."""
    ttl = packet[8]
    if ttl <= 1:
        return None
    total = (packet[10] << 8 | packet[11]) + 0x100
    total = (total & 0xFFFF) + (total >> 16)
    return packet[:8] + bytes((ttl - 1, packet[9], total >> 8, total & 0xFF)) + packet[12:]


def time_exceeded(packet: bytes) -> bytes | None:
    """Return the ICMP error for an expired TTL."""
    return _error(packet, kind=TIME_EXCEEDED, code=0, rest=0)


def fragmentation_needed(packet: bytes, mtu: int) -> bytes | None:
    """Return the ICMP error for a packet that is larger than the link's MTU (RFC 1191)."""
    return _error(packet, UNREACHABLE, FRAGMENTATION_NEEDED, mtu)


def _error(packet: bytes, kind: int, code: int, rest: int) -> bytes | None:
    """Return an ICMP error about a packet, or None if the packet is itself an ICMP error (RFC 1122)."""
    length = (packet[0] & 15) * 4
    if packet[9] == ICMP and len(packet) > length and packet[length] in (UNREACHABLE, TIME_EXCEEDED):
        return None
    body = struct.pack("!BBHI", kind, code, 0, rest) + packet[: length + QUOTED]
    body = body[:2] + struct.pack("!H", checksum(body)) + body[4:]
    head = struct.pack("!BBHHHBBH4s4s", 0x45, 0, HEADER + len(body), 0, 0, 64, ICMP, 0, ROUTER, source(packet))
    return head[:10] + struct.pack("!H", checksum(head)) + head[12:] + body


def checksum(data: bytes) -> int:
    """Return the internet checksum (RFC 1071)."""
    if len(data) % 2:
        data += b"\0"
    total: int = sum(struct.unpack(f"!{len(data) // 2}H", data))
    total = (total & 0xFFFF) + (total >> 16)
    total += total >> 16
    return ~total & 0xFFFF
