"""Read the frames of pcap and pcapng files as a stream, and write pcap files.

A file to read may be compressed with gzip, and may come from anywhere, so its sizes and its expansion are limited. See
draft-ietf-opsawg-pcap and draft-ietf-opsawg-pcapng. scapy's reader doesn't support several sections.

Written files have times in nanoseconds, and keep the direction of each packet.
"""

from __future__ import annotations

import gzip
import struct
import zlib
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from io import BufferedReader
from pathlib import Path
from typing import BinaryIO, NamedTuple, Self

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture.pod.captured_packets import OUTGOING, Packet

NANOSECONDS = 1_000_000_000
MAX_BLOCK = 16 << 20
MAX_INTERFACES = 65_536

# Limits for gzip: beyond FREE_BYTES, data may expand MAX_EXPANSION times. Each read counts as MIN_READ or more.
MAX_EXPANSION = 200
FREE_BYTES = 32 << 20
MIN_READ = 256

MAX_TIME_NS = NANOSECONDS << 33
"""A time in the year 2242. Later times don't occur in intact files."""

PCAP_FORMATS = {0xA1B2C3D4: (1000, 16), 0xA1B23C4D: (1, 16), 0xA1B2CD34: (1000, 24)}
"""For each magic number, the nanoseconds in a unit of time, and the size of a packet's header."""

GZIP = b"\x1f\x8b"
SECTION = b"\n\r\r\n"
BYTE_ORDERS = {b"\x1a\x2b\x3c\x4d": ">", b"\x4d\x3c\x2b\x1a": "<"}
INTERFACE = 1
OLD_PACKET = 2
SIMPLE_PACKET = 3
STATISTICS = 5
PACKET = 6
NAME = 2
RESOLUTION = 9
OFFSET = 14
FLAGS = 2
INTERFACE_DROPS = 5
SYSTEM_DROPS = 7
DIRECTIONS = {1: False, 2: True}


class UnknownFormatError(Exception):
    """The file doesn't start like a capture file."""


class DamagedError(Exception):
    """The rest of the file can't be read. The message is the reason."""


class ExpansionError(Exception):
    """The compressed data expands more than MAX_EXPANSION times."""


class Frame(NamedTuple):
    """A packet with its link-layer header. ``size`` is its original length."""

    link: int
    interface: bytes | int
    time_ns: int
    outgoing: bool | None
    size: int
    data: bytes


@dataclass
class _Interface:
    link: int
    name: bytes | int
    snap_length: int
    ticks_per_s: int
    offset_s: int
    dropped: int = 0


class _CountedFile:
    def __init__(self, file: BufferedReader) -> None:
        self.seek = file.seek
        self._read = file.read
        self.count = 0

    def read(self, size: int = -1) -> bytes:
        data = self._read(size)
        self.count += len(data)
        return data


class CaptureFile:
    """A capture file. ``dropped`` counts the packets that the capturing program reported as lost."""

    def __init__(self, file: BufferedReader) -> None:
        self._compressed = _CountedFile(file) if file.peek(2).startswith(GZIP) else None
        self._file = gzip.GzipFile(fileobj=self._compressed, mode="rb") if self._compressed else file
        self._expanded = 0
        self._order = "<"
        self._interfaces: list[_Interface] = []
        self._time_ns = 0
        self.dropped = 0

    def read_frames(self) -> Iterator[Frame]:
        """Yield all frames. Raise EOFError if the file ends in the middle of one, or one of this module's errors."""
        try:
            magic = self._read(4)
            frames = self._open_pcapng() if magic == SECTION else self._open_pcap(magic)
        except (EOFError, DamagedError) as error:
            raise UnknownFormatError from error
        try:
            yield from frames
        except struct.error as error:
            raise DamagedError("a block is too short") from error

    def _read(self, size: int, *, may_end: bool = False) -> bytes:
        if size > MAX_BLOCK:
            raise DamagedError(f"a record has {size:,} bytes, but the limit is {MAX_BLOCK >> 20} MiB")
        try:
            data = self._file.read(size)
        except (gzip.BadGzipFile, zlib.error) as error:
            raise DamagedError("the compressed data is invalid") from error
        if self._compressed:
            self._expanded += max(len(data), MIN_READ)
            if self._expanded > FREE_BYTES + MAX_EXPANSION * self._compressed.count:
                raise ExpansionError
        if len(data) < size and (data or not may_end):
            raise EOFError
        return data

    def _open_pcap(self, magic: bytes) -> Iterator[Frame]:
        for order in "<>":
            if found := PCAP_FORMATS.get(struct.unpack(f"{order}I", magic)[0]):
                (link,) = struct.unpack(f"{order}16xI", self._read(20))
                return self._read_records(order, link & 0xFFFF, *found)  # the other bits describe checksums
        raise UnknownFormatError

    def _read_records(self, order: str, link: int, unit_ns: int, head_size: int) -> Iterator[Frame]:
        unpack = struct.Struct(f"{order}IIII").unpack_from
        while head := self._read(head_size, may_end=True):
            seconds, fraction, captured, size = unpack(head)
            yield Frame(
                link=link,
                interface=0,
                time_ns=seconds * NANOSECONDS + fraction * unit_ns,
                outgoing=None,
                size=size,
                data=self._read(captured),
            )

    def _open_pcapng(self) -> Iterator[Frame]:
        self._read_section(self._read(4))
        return self._read_blocks()

    def _read_blocks(self) -> Iterator[Frame]:
        while head := self._read(8, may_end=True):
            if head.startswith(SECTION):
                self._read_section(head[4:])
                continue
            (kind,) = self._unpack("I", head)
            body = self._read_body(head[4:], 8)
            if kind in (PACKET, OLD_PACKET):
                yield self._parse_packet("IIIII" if kind == PACKET else "H2xIIII", body)
            elif kind == SIMPLE_PACKET:
                (size,) = self._unpack("I", body)
                on = self._get_interface(0)
                yield Frame(
                    link=on.link,
                    interface=on.name,
                    time_ns=self._time_ns,
                    outgoing=None,
                    size=size,
                    data=body[4:][: min(size, on.snap_length or size)],
                )
            elif kind == INTERFACE:
                self._add_interface(body)
            elif kind == STATISTICS:
                self._count_drops(body)

    def _read_section(self, length: bytes) -> None:
        """Start a section, which has its own byte order and interfaces."""
        self._order = BYTE_ORDERS.get(self._read(4), "")
        self._interfaces = []
        if not self._order:
            raise DamagedError("a section has no byte order")
        self._read_body(length, 12)

    def _read_body(self, length: bytes, done: int) -> bytes:
        """Return the rest of a block after ``done`` bytes, without the length that ends it."""
        (size,) = self._unpack("I", length)
        if size < done + 4:
            raise DamagedError("a block is too short")
        body = self._read(size + -size % 4 - done)
        if self._unpack("I", body[-4:])[0] not in (size, size + -size % 4):
            raise DamagedError("a block has two different lengths")
        return body[:-4]

    def _add_interface(self, body: bytes) -> None:
        if len(self._interfaces) >= MAX_INTERFACES:
            raise DamagedError(f"a section has more than the limit of {MAX_INTERFACES:,} interfaces")
        (link, snap_length) = self._unpack("H2xI", body)
        options = self._parse_options(body, 8)
        resolution = (options.get(RESOLUTION) or b"\6")[0]
        ticks_per_s = 2 ** (resolution & 0x7F) if resolution & 0x80 else 10**resolution
        (offset_s,) = self._unpack("q", options.get(OFFSET, bytes(8)))
        name = options.get(NAME, b"")[:64]
        is_unique = name and all(name != other.name for other in self._interfaces[:64])  # merged files repeat names
        self._interfaces.append(
            _Interface(link, name if is_unique else len(self._interfaces), snap_length, ticks_per_s, offset_s)
        )

    def _get_interface(self, number: int) -> _Interface:
        if number >= len(self._interfaces):
            raise DamagedError(f"a block refers to the unknown interface {number}")
        return self._interfaces[number]

    def _parse_packet(self, layout: str, body: bytes) -> Frame:
        number, high, low, captured, size = self._unpack(layout, body)
        on = self._get_interface(number)
        end = 20 + captured
        if end > len(body):
            raise DamagedError("a packet is longer than its block")
        self._time_ns = (high << 32 | low) * NANOSECONDS // on.ticks_per_s + on.offset_s * NANOSECONDS
        if not 0 <= self._time_ns < MAX_TIME_NS:
            raise DamagedError("a packet's time is out of range")
        (flags,) = self._unpack("I", self._parse_options(body, end + -end % 4).get(FLAGS, bytes(4)))
        return Frame(
            link=on.link,
            interface=on.name,
            time_ns=self._time_ns,
            outgoing=DIRECTIONS.get(flags & 3),
            size=size,
            data=body[20:end],
        )

    def _count_drops(self, body: bytes) -> None:
        """Add an interface's dropped packets. Each block of statistics contains the total since the start."""
        on = self._get_interface(self._unpack("I", body)[0])
        options = self._parse_options(body, 12)
        total = sum(self._unpack("Q", options[code])[0] for code in (INTERFACE_DROPS, SYSTEM_DROPS) if code in options)
        self.dropped += max(0, total - on.dropped)
        on.dropped = max(total, on.dropped)

    def _parse_options(self, body: bytes, place: int) -> dict[int, bytes]:
        options = {}
        while place + 4 <= len(body):
            code, size = self._unpack("HH", body, place)
            if not code:
                break
            options[code] = body[place + 4 : place + 4 + size]
            place += 4 + size + -size % 4
        return options

    def _unpack(self, layout: str, data: bytes, place: int = 0) -> tuple[int, ...]:
        return struct.unpack_from(self._order + layout, data, place)


# Magic number, version and maximum packet size in the pcap file header. The magic number selects nanoseconds.
MAGIC = 0xA1B23C4D
VERSION = (2, 4)
MAX_LENGTH = 1 << 18

LINUX_SLL2 = 276
"""The link type "Linux cooked v2", which stores the direction of packets. https://www.tcpdump.org/linktypes.html"""

RAW_IP = 101
FILE_HEAD = struct.Struct("=IHHiIII")
PACKET_HEAD = struct.Struct("=IIII")
SLL2_HEAD = struct.Struct("!HHIHBB8s")
ETHERNET_DEVICE = 1


class CaptureWriter:
    """A pcap file, which is created with its first packet or when it is closed. Packets must already be truncated.

    Without ``directions``, the file contains raw IP packets.
    """

    def __init__(self, path: Path, *, force: bool = False, directions: bool = True) -> None:
        self._path = path
        self._force = force
        self._link = LINUX_SLL2 if directions else RAW_IP
        self._file: BinaryIO | None = None

    def check(self) -> None:
        """Check that the file can be created, or raise UsageError."""
        if self._path.is_dir() or not self._path.parent.is_dir():
            hint = "choose a file name in an existing directory"
            raise UsageError(f"can't write {self._path}: not a file in an existing directory", hint=hint)
        if self._path.exists() and not self._force:
            hint = "choose another name, or overwrite the file with --force"
            raise UsageError(f"{self._path} already exists", hint=hint)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Close the file and ignore errors, because callers that need the errors use ``close``."""
        if self._file is not None:
            with suppress(OSError):
                self._file.close()

    def close(self) -> None:
        """Close the file, and create it if it has no packets. Raise MeshkitError if that fails."""
        with self._converted_errors():
            self._get_file().close()

    def write(self, packet: Packet) -> None:
        """Write a packet."""
        protocol = 0x86DD if packet.data[:1] and packet.data[0] >> 4 == 6 else 0x0800  # noqa: PLR2004 - IPv6
        direction = OUTGOING if packet.outgoing else 0
        link = SLL2_HEAD.pack(protocol, 0, 0, ETHERNET_DEVICE, direction, 0, b"") if self._link == LINUX_SLL2 else b""
        data = link + packet.data
        seconds, nanoseconds = divmod(packet.time_ns, NANOSECONDS)
        head = PACKET_HEAD.pack(seconds % (1 << 32), nanoseconds, len(data), len(link) + packet.size)
        with self._converted_errors():
            self._get_file().write(head + data)

    def _get_file(self) -> BinaryIO:
        if self._file is None:
            # "x" fails if the file was created after the check.
            self._file = self._path.open("wb" if self._force else "xb")
            self._file.write(FILE_HEAD.pack(MAGIC, *VERSION, 0, 0, MAX_LENGTH, self._link))
        return self._file

    @contextmanager
    def _converted_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise MeshkitError(
                f"can't write {self._path}: {error.strerror}", hint="choose another file: -w FILE"
            ) from error
