"""Read packets from all interfaces of the pod through memory shared with the kernel, which avoids system calls.

If the program is too slow, the kernel drops and counts packets.
https://www.kernel.org/doc/html/latest/networking/packet_mmap.html, TPACKET_V3.
"""

from __future__ import annotations

import mmap
import socket
import struct
from collections.abc import Iterator
from typing import Self

from meshkit.diagnosis.capture.packet import OUTGOING, Packet
from meshkit.diagnosis.capture.pod import filter as packet_filter

SOL_PACKET = 263
PACKET_RX_RING = 5
PACKET_STATISTICS = 6
PACKET_VERSION = 10
TPACKET_V3 = 2
EVERY_PROTOCOL = 3

# Size of a block in bytes, number of blocks, and size of a frame in bytes. The buffer has 8 MiB, which is enough for
# about 50,000 headers.
BLOCK = 1 << 18
BLOCKS = 32
FRAME = 1 << 11

RETIRE_MS = 100
"""The time in milliseconds after which the kernel returns a block that is not full."""

STATUS = struct.Struct("=I")
BLOCK_HEAD = struct.Struct("=8xIII")
"""The fields of a block's header: status, number of packets and offset of the first packet."""

PACKET_HEAD = struct.Struct("=IIIIIIH32xB")
"""The fields of a packet's header.

They are: next offset, seconds, nanoseconds, captured length, length, status, data offset, and direction from
sockaddr_ll.
"""

COUNTS = struct.Struct("=III")
MINE = 1


class Ring:
    """A ring buffer for packets. Creating it raises OSError without CAP_NET_RAW or without kernel support."""

    def __init__(self, program: packet_filter.Program) -> None:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(EVERY_PROTOCOL))
        try:
            packet_filter.attach(self._socket, program)
            self._socket.setsockopt(SOL_PACKET, PACKET_VERSION, TPACKET_V3)
            frames = BLOCK // FRAME * BLOCKS
            # This call discards packets that arrived before the filter was set.
            request = struct.pack("=7I", BLOCK, BLOCKS, FRAME, frames, RETIRE_MS, 0, 0)
            self._socket.setsockopt(SOL_PACKET, PACKET_RX_RING, request)
            self._memory = mmap.mmap(self._socket.fileno(), BLOCK * BLOCKS)
        except OSError:
            self._socket.close()
            raise
        self._next = 0
        self._dropped = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._memory.close()
        self._socket.close()

    def fileno(self) -> int:
        """Return the file descriptor for select()."""
        return self._socket.fileno()

    def packets(self) -> Iterator[Packet]:
        """Yield the new packets, and return each block to the kernel after reading it."""
        while True:
            begin = self._next * BLOCK
            status, count, first = BLOCK_HEAD.unpack_from(self._memory, begin)
            if not status & MINE:
                return
            place = begin + first
            for _ in range(count):
                following, seconds, nanoseconds, captured, length, _, offset, direction = PACKET_HEAD.unpack_from(
                    self._memory, place
                )
                data = self._memory[place + offset : place + offset + captured]
                yield Packet(seconds * 1_000_000_000 + nanoseconds, direction == OUTGOING, length, data)
                place += following
            STATUS.pack_into(self._memory, begin + 8, 0)
            self._next = (self._next + 1) % BLOCKS

    def count_dropped(self) -> int:
        """Return the number of packets that the kernel dropped."""
        _, dropped, _ = COUNTS.unpack(self._socket.getsockopt(SOL_PACKET, PACKET_STATISTICS, COUNTS.size))
        self._dropped += dropped  # reading the numbers resets them
        return self._dropped
