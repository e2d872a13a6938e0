"""Define captured packets, truncate them, and carry them from the gateway's pod to meshkit.

Packets keep only their IP and TCP headers and the TLS ClientHello, so that no user data is captured. An ICMP error
quotes the packet that caused it, often with payload. Only the start of the quoted headers is kept.

The pod's program writes records to stdout. A record has a header of 15 bytes, followed by a packet that starts with its
IP header, or by a JSON object.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterator
from typing import Any, NamedTuple

OUTGOING = 4
"""The type of outgoing packets (PACKET_OUTGOING in linux/if_packet.h). Incoming packets have the types 0 to 3."""


class Point(NamedTuple):
    """The place in a host at which a packet was recorded. It is not exact if the file doesn't name the interface."""

    place: tuple[object, ...]
    is_exact: bool


class Packet(NamedTuple):
    """A packet that starts with its IP header.

    ``data`` may be truncated, and ``size`` is the original length in bytes. ``outgoing`` is whether the capturing host
    sent the packet, or None if unknown. ``point`` is known for packets from files.
    """

    time_ns: int
    outgoing: bool | None
    size: int
    data: bytes
    point: Point | None = None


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


RECEIVED = 1
SENT = 2
MESSAGE = 3
HEAD = struct.Struct("!BHIQ")
"""The fields of a record's header: kind, size of the data, original packet length, and nanoseconds since 1970."""

# Commands that the program reads from stdin.
HEARTBEAT = b"h"
STOP = b"q"

SILENCE_S = 30.0
"""The time in seconds without a heartbeat after which the program ends, because meshkit no longer reads its output."""


def pack_packet(packet: Packet, kept: int) -> bytes:
    """Create a record with the first ``kept`` bytes of a packet."""
    return HEAD.pack(SENT if packet.outgoing else RECEIVED, kept, packet.size, packet.time_ns) + packet.data[:kept]


def pack_message(**content: Any) -> bytes:
    """Create a record with a message.

    ``lost`` is the number of dropped packets so far, and ``buffer`` is the part that the program dropped itself.
    ``error`` is the reason why the capture failed. ``ended`` marks the last message.
    """
    data = json.dumps(content).encode()
    return HEAD.pack(MESSAGE, len(data), 0, 0) + data


class RecordReader:
    """Split a stream of bytes into packets and messages."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, data: bytes) -> Iterator[Packet | dict[str, Any]]:
        """Yield the complete records. Raise ValueError for invalid bytes."""
        data = self._rest + data
        place = 0
        while len(data) - place >= HEAD.size:
            kind, size, length, time_ns = HEAD.unpack_from(data, place)
            if kind not in (RECEIVED, SENT, MESSAGE):
                raise ValueError(data[place : place + 40])
            begin = place + HEAD.size
            if len(data) - begin < size:
                break
            place = begin + size
            content = data[begin:place]
            yield json.loads(content) if kind == MESSAGE else Packet(time_ns, kind == SENT, length, content)
        self._rest = data[place:]
