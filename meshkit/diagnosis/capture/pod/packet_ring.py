"""Read the packets of a pod's servers from the kernel, with a filter and a ring buffer.

The filter accepts TCP packets from and to the servers' ports, and the ICMP errors that quote them. Only packets to the
ports can contain a ClientHello, so the kernel copies only the headers of other packets. Loopback is excluded. Packets
begin with the IP header. https://www.kernel.org/doc/html/latest/networking/filter.html

The ring is memory shared with the kernel, which avoids system calls. It covers all interfaces of the pod. If the
program is too slow, the kernel drops and counts packets.
https://www.kernel.org/doc/html/latest/networking/packet_mmap.html, TPACKET_V3.
"""

from __future__ import annotations

import ctypes
import mmap
import socket
import struct
from collections.abc import Collection, Iterator
from typing import Self

from meshkit.diagnosis.capture.pod.captured_packets import (
    ERROR_TYPES,
    FRAGMENT_OFFSET,
    ICMP,
    ICMP_HEAD,
    ICMPV6,
    OUTGOING,
    QUOTED_TCP,
    TCP,
    V4,
    V6,
    V6_HEAD,
    Packet,
)

LOAD_WORD = 0x20
LOAD_HALF = 0x28
LOAD_BYTE = 0x30
LOAD_HALF_X = 0x48
LOAD_BYTE_X = 0x50
IMMEDIATE_TO_X = 0x01
HEADER_TO_X = 0xB1
A_TO_X = 0x07
X_TO_A = 0x87
ADD = 0x04
ADD_X = 0x0C
AND = 0x54
SHIFT_LEFT = 0x64
SHIFT_RIGHT = 0x74
EQUAL = 0x15
ANY_BIT = 0x45
RETURN = 0x06
RETURN_A = 0x16
SO_ATTACH_FILTER = 26

Program = list[tuple[int, int, int, int]]
"""A kernel filter. Each instruction has a code, two jump distances (if true, if false) and an operand.

See linux/filter.h.
"""

# Offsets for reading a packet's protocol and device type. See SKF_AD_PROTOCOL and SKF_AD_HATYPE in linux/filter.h.
PROTOCOL = 0xFFFFF000
DEVICE_TYPE = 0xFFFFF000 + 28

LOOPBACK = 772
IPV4 = 0x0800
IPV6 = 0x86DD
MAX_LENGTH = 4096
"""The maximum number of bytes to copy of a packet that may contain a ClientHello. Larger packets are truncated."""

MAX_PORTS = 16
DROP = (RETURN, 0, 0, 0)


def create_filter(ports: Collection[int]) -> Program:
    """Return the kernel filter for 1 to 16 ports."""
    if not 0 < len(ports) <= MAX_PORTS:
        raise ValueError(f"can't create a filter for {len(ports)} ports: expected 1 to {MAX_PORTS}")
    ipv4 = [
        (LOAD_HALF, 0, 0, 6),
        (ANY_BIT, 0, 1, FRAGMENT_OFFSET),
        DROP,
        (HEADER_TO_X, 0, 0, 0),
        (LOAD_BYTE, 0, 0, 9),
        *_any_of([TCP], _filter_segment(ports)),
        *_any_of([ICMP], _filter_ipv4_error(ports)),
        DROP,
    ]
    ipv6 = [
        (IMMEDIATE_TO_X, 0, 0, V6_HEAD),
        (LOAD_BYTE, 0, 0, 6),
        *_any_of([TCP], _filter_segment(ports)),
        *_any_of([ICMPV6], _filter_ipv6_error(ports)),
        DROP,
    ]
    return [
        (LOAD_WORD, 0, 0, DEVICE_TYPE),
        *_any_of([LOOPBACK], [DROP]),
        (LOAD_WORD, 0, 0, PROTOCOL),
        *_any_of([IPV4], ipv4),
        *_any_of([IPV6], ipv6),
        DROP,
    ]


def _filter_segment(ports: Collection[int]) -> Program:
    """Return the instructions for a TCP header at the offset X."""
    keep_headers = [
        (LOAD_BYTE_X, 0, 0, 12),
        (AND, 0, 0, 0xF0),
        (SHIFT_RIGHT, 0, 0, 2),
        (ADD_X, 0, 0, 0),
        (RETURN_A, 0, 0, 0),
    ]
    return [
        (LOAD_HALF_X, 0, 0, 2),
        *_any_of(ports, [(RETURN, 0, 0, MAX_LENGTH)]),
        (LOAD_HALF_X, 0, 0, 0),
        *_any_of(ports, keep_headers),
        DROP,
    ]


def _filter_ipv4_error(ports: Collection[int]) -> Program:
    """Return the instructions for an ICMP header at the offset X."""
    skip_quoted_header = [
        (LOAD_BYTE_X, 0, 0, ICMP_HEAD),
        (AND, 0, 0, 0x0F),
        (SHIFT_LEFT, 0, 0, 2),
        (ADD_X, 0, 0, 0),
        (ADD, 0, 0, ICMP_HEAD),
        (A_TO_X, 0, 0, 0),
    ]
    error = [
        (LOAD_HALF_X, 0, 0, ICMP_HEAD + 6),
        (ANY_BIT, 0, 1, FRAGMENT_OFFSET),
        DROP,
        (LOAD_BYTE_X, 0, 0, ICMP_HEAD + 9),
        *_any_of([TCP], [*skip_quoted_header, *_filter_quoted_segment(ports)]),
    ]
    return [(LOAD_BYTE_X, 0, 0, 0), *_any_of(ERROR_TYPES[V4, ICMP], error), DROP]


def _filter_ipv6_error(ports: Collection[int]) -> Program:
    """Return the instructions for an ICMPv6 header at the offset X, which follows the IPv6 header directly."""
    skip_quoted_header = (IMMEDIATE_TO_X, 0, 0, V6_HEAD + ICMP_HEAD + V6_HEAD)
    error = [
        (LOAD_BYTE_X, 0, 0, ICMP_HEAD + 6),
        *_any_of([TCP], [skip_quoted_header, *_filter_quoted_segment(ports)]),
    ]
    return [(LOAD_BYTE_X, 0, 0, 0), *_any_of(ERROR_TYPES[V6, ICMPV6], error), DROP]


def _filter_quoted_segment(ports: Collection[int]) -> Program:
    """Return the instructions for a quoted TCP header at the offset X."""
    keep_start = [(X_TO_A, 0, 0, 0), (ADD, 0, 0, QUOTED_TCP), (RETURN_A, 0, 0, 0)]
    return [
        (LOAD_HALF_X, 0, 0, 2),
        *_any_of(ports, keep_start),
        (LOAD_HALF_X, 0, 0, 0),
        *_any_of(ports, keep_start),
        DROP,
    ]


def _any_of(values: Collection[int], then: Program) -> Program:
    """Return instructions that run ``then`` only if the value that was loaded before is in ``values``."""
    tests: Program = []
    for place, value in enumerate(sorted(values), 1):
        others = len(values) - place
        tests.append((EQUAL, others, 0 if others else len(then), value))
    return [*tests, *then]


def attach(endpoint: socket.socket, instructions: Program) -> None:
    """Attach a filter to a socket."""
    code = b"".join(struct.pack("=HBBI", *instruction) for instruction in instructions)
    held = ctypes.create_string_buffer(code, len(code))
    pointer = struct.pack("@HP", len(instructions), ctypes.addressof(held))
    endpoint.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, pointer)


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

    def __init__(self, program: Program) -> None:
        self._socket = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(EVERY_PROTOCOL))
        try:
            attach(self._socket, program)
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
