"""Read the packets of a pod's servers from the kernel, and write them truncated to stdout.

A filter accepts TCP packets from and to the servers' ports, and the ICMP errors that quote them. Only packets to the
ports can contain a ClientHello, so the kernel copies only the headers of other packets. Loopback is excluded. Packets
begin with the IP header. https://www.kernel.org/doc/html/latest/networking/filter.html

The ring is memory shared with the kernel, which avoids system calls. It covers all interfaces of the pod. If the
program is too slow, the kernel drops and counts packets.
https://www.kernel.org/doc/html/latest/networking/packet_mmap.html, TPACKET_V3.

The program ends when it reads the command STOP, when stdin is closed, after 30 s without a heartbeat, or at its
deadline. If the reader of stdout is too slow, packets are dropped and counted, so that memory is limited.
"""

from __future__ import annotations

import ctypes
import json
import mmap
import os
import select
import socket
import struct
import sys
import time
from collections.abc import Collection, Iterator
from typing import Self

from meshkit.diagnosis.capture.pod import captured_packets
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
    count_kept_bytes,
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

FilterProgram = list[tuple[int, int, int, int]]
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


def create_filter(ports: Collection[int]) -> FilterProgram:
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


def _filter_segment(ports: Collection[int]) -> FilterProgram:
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


def _filter_ipv4_error(ports: Collection[int]) -> FilterProgram:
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


def _filter_ipv6_error(ports: Collection[int]) -> FilterProgram:
    """Return the instructions for an ICMPv6 header at the offset X, which follows the IPv6 header directly."""
    skip_quoted_header = (IMMEDIATE_TO_X, 0, 0, V6_HEAD + ICMP_HEAD + V6_HEAD)
    error = [
        (LOAD_BYTE_X, 0, 0, ICMP_HEAD + 6),
        *_any_of([TCP], [skip_quoted_header, *_filter_quoted_segment(ports)]),
    ]
    return [(LOAD_BYTE_X, 0, 0, 0), *_any_of(ERROR_TYPES[V6, ICMPV6], error), DROP]


def _filter_quoted_segment(ports: Collection[int]) -> FilterProgram:
    """Return the instructions for a quoted TCP header at the offset X."""
    keep_start = [(X_TO_A, 0, 0, 0), (ADD, 0, 0, QUOTED_TCP), (RETURN_A, 0, 0, 0)]
    return [
        (LOAD_HALF_X, 0, 0, 2),
        *_any_of(ports, keep_start),
        (LOAD_HALF_X, 0, 0, 0),
        *_any_of(ports, keep_start),
        DROP,
    ]


def _any_of(values: Collection[int], then: FilterProgram) -> FilterProgram:
    """Return instructions that run ``then`` only if the value that was loaded before is in ``values``."""
    tests: FilterProgram = []
    for place, value in enumerate(sorted(values), 1):
        others = len(values) - place
        tests.append((EQUAL, others, 0 if others else len(then), value))
    return [*tests, *then]


def attach(endpoint: socket.socket, instructions: FilterProgram) -> None:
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

    def __init__(self, program: FilterProgram) -> None:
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


STDIN = 0
STDOUT = 1
MAX_WAITING = 4 << 20
"""The maximum size of the output buffer in bytes, which is enough for about 60,000 headers."""

REPORT_S = 1.0
POLL_S = 0.2
END_TIMEOUT_S = 5.0
NICER = 5
"""The value to add to the program's niceness, so that the gateway gets CPU time first."""


def main() -> None:
    """Capture packets and write them to stdout.

    The program's argument is a JSON object with the ports and the maximum duration in seconds.
    """
    request = json.loads(sys.argv[1])
    os.nice(NICER)
    os.set_blocking(STDOUT, False)
    pump = Pump()
    try:
        with Ring(create_filter(request["ports"])) as ring:
            pump.run(ring, time.monotonic() + request["longest_s"])
    except BrokenPipeError:
        pass  # the reader is gone
    except OSError as error:
        pump.end(captured_packets.pack_message(errno=error.errno, error=str(error)))


class Pump:
    """Copy packets from the ring buffer to stdout."""

    def __init__(self, stdin: int = STDIN, stdout: int = STDOUT) -> None:
        self._stdin = stdin
        self._stdout = stdout
        self._waiting = bytearray()
        self._dropped = 0

    def run(self, ring: Ring, deadline: float) -> None:
        """Copy packets until the deadline, or until the reader sends STOP, disconnects or sends no more heartbeats.

        Raise BrokenPipeError if the reader closed stdout.
        """
        heard = time.monotonic()
        reported = 0.0
        while (now := time.monotonic()) < min(deadline, heard + captured_packets.SILENCE_S):
            if now - reported > REPORT_S:
                reported = now
                self._waiting += self._report(ring)
            self._write(0.0)
            ready = select.select([ring.fileno(), self._stdin], [self._stdout] if self._waiting else [], [], POLL_S)[0]
            self._take(ring)
            if self._stdin in ready:
                commands = os.read(self._stdin, 4096)
                if captured_packets.STOP in commands:
                    self.end(self._report(ring, ended=True))
                if captured_packets.STOP in commands or not commands:
                    return
                heard = now

    def end(self, message: bytes) -> None:
        """Write the remaining packets and a last message."""
        self._waiting += message
        self._write(END_TIMEOUT_S)

    def _take(self, ring: Ring) -> None:
        for packet in ring.packets():
            if len(self._waiting) > MAX_WAITING:
                self._dropped += 1
            else:
                self._waiting += captured_packets.pack_packet(packet, count_kept_bytes(packet.data))

    def _report(self, ring: Ring, **more: bool) -> bytes:
        return captured_packets.pack_message(lost=ring.count_dropped() + self._dropped, buffer=self._dropped, **more)

    def _write(self, timeout_s: float) -> None:
        """Write until the buffer is empty, or until the reader reads nothing for ``timeout_s``."""
        while self._waiting and select.select([], [self._stdout], [], timeout_s)[1]:
            del self._waiting[: os.write(self._stdout, self._waiting[: 1 << 16])]
