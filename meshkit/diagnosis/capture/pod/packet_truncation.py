"""Truncate packets to the IP and TCP headers and the TLS ClientHello, so that no user data is captured.

An ICMP error quotes the packet that caused it, often with payload. Only the start of the quoted headers is kept.
"""

from __future__ import annotations

TCP = 6
V4 = 4
V6 = 6
V4_HEAD = 20
V6_HEAD = 40
TCP_HEAD = 20
RECORD_HEAD = 5
FRAGMENT_OFFSET = 0x1FFF
ICMP = 1
ICMPV6 = 58
ICMP_HEAD = 8
ERROR_TYPES = {(V4, ICMP): (3, 11), (V6, ICMPV6): (1, 2, 3)}
"""The types "destination unreachable", "packet too big" and "time exceeded" (RFC 792 and RFC 4443)."""

QUOTED_TCP = 8
"""The bytes of a TCP header that every ICMP error quotes: the ports and the sequence number (RFC 792)."""


def count_kept_bytes(packet: bytes) -> int:
    """Return how many bytes to keep of a packet that begins with the IP header."""
    size = len(packet)
    begin, protocol = find_payload(packet)
    if protocol != TCP and (quote := find_quote(packet)):
        begin, protocol = find_payload(packet[quote:])
        return min(size, quote + begin + (QUOTED_TCP if protocol == TCP else 0))
    if protocol != TCP or size < begin + TCP_HEAD:
        return min(size, begin)
    head = begin + 4 * (packet[begin + 12] >> 4)
    payload = packet[head : head + 6]
    return min(size, head + get_record_end(payload) if is_client_hello(payload) else head)


def is_client_hello(payload: bytes) -> bool:
    """Return whether a TCP payload starts with a TLS handshake record that contains a ClientHello (RFC 8446, 5.1)."""
    return payload[:2] == b"\x16\x03" and payload[5:6] == b"\x01"


def get_record_end(payload: bytes) -> int:
    """Return the size of the TLS record at the start of a payload, including the record's header."""
    return RECORD_HEAD + int.from_bytes(payload[3:RECORD_HEAD], "big")


def find_quote(packet: bytes) -> int:
    """Return the offset of the packet that an ICMP error quotes, or 0 if the packet is no ICMP error."""
    begin, protocol = find_payload(packet)
    if protocol is None or len(packet) <= begin:
        return 0
    return begin + ICMP_HEAD if packet[begin] in ERROR_TYPES.get((packet[0] >> 4, protocol), ()) else 0


def find_payload(packet: bytes) -> tuple[int, int | None]:
    """Return the size of the IP header, or 0, and the protocol whose header follows. Later fragments have none."""
    version = packet[0] >> 4 if len(packet) >= V4_HEAD else None
    if version == V4:
        is_first = not int.from_bytes(packet[6:8], "big") & FRAGMENT_OFFSET
        return max(V4_HEAD, 4 * (packet[0] & 0x0F)), packet[9] if is_first else None
    return (V6_HEAD, packet[6]) if version == V6 else (0, None)
