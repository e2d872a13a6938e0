"""Define the format in which the pod's program writes packets and messages to stdout.

A record has a header of 15 bytes, followed by a packet that starts with its IP header, or by a JSON object.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterator
from typing import Any

from meshkit.diagnosis.capture.packet import Packet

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
