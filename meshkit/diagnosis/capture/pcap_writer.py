"""Write pcap files."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Self

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture.packet import OUTGOING, Packet

NANOSECONDS = 1_000_000_000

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
