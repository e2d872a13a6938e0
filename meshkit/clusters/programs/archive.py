"""Write and read the zip archives of programs, whose bytes depend only on their files.

``zipfile`` compresses only with zlib, and can't copy a file that is already compressed. The records are those of
section 4.3 in PKWARE's APPNOTE.TXT.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile

from meshkit.clusters.programs import deflate

ZIP_VERSION = 20
MADE_ON_UNIX = 3 << 8 | ZIP_VERSION
UTF8_NAMES = 1 << 11
EPOCH = 1 << 21 | 1 << 16
"""January 1, 1980, the earliest time that a zip file can store."""

READABLE_FILE = 0o100644 << 16

LOCAL_SIGNATURE = b"PK\3\4"
CENTRAL_SIGNATURE = b"PK\1\2"
END_SIGNATURE = b"PK\5\6"

HEADER = struct.Struct("<HHHIIIIH2x")
"""The fields that local and central headers share: version, flags, method, time, CRC, both sizes, name's length."""

CENTRAL_START = struct.Struct("<4sH")
CENTRAL_END = struct.Struct("<6xII")
END = struct.Struct("<4s4xHHII2x")


@dataclass(frozen=True)
class File:
    """A file in an archive. Without ``deflated``, the archive stores ``content`` uncompressed."""

    name: str
    content: bytes
    deflated: bytes | None = None

    def compress(self) -> File:
        """Return the file with its compressed content."""
        return self if self.deflated else replace(self, deflated=deflate.compress(self.content))


def write(files: Iterable[File]) -> bytes:
    """Return an archive with the files, sorted by name."""
    ordered = sorted(files, key=lambda file: file.name)
    entries = bytearray()
    directory = bytearray()
    for file in ordered:
        name = file.name.encode()
        data = file.deflated or file.content
        method = ZIP_DEFLATED if file.deflated else ZIP_STORED
        checksum = zlib.crc32(file.content)
        header = HEADER.pack(ZIP_VERSION, UTF8_NAMES, method, EPOCH, checksum, len(data), len(file.content), len(name))
        directory += CENTRAL_START.pack(CENTRAL_SIGNATURE, MADE_ON_UNIX) + header
        directory += CENTRAL_END.pack(READABLE_FILE, len(entries)) + name
        entries += LOCAL_SIGNATURE + header + name + data
    end = END.pack(END_SIGNATURE, len(ordered), len(ordered), len(directory), len(entries))
    return bytes(entries + directory + end)


def read(archive: bytes) -> list[File]:
    """Return the files of an archive from ``write``. Raise BadZipFile if the archive is damaged."""
    try:
        files = list(_read_entries(archive))
    except (struct.error, zlib.error, UnicodeDecodeError) as error:
        raise BadZipFile(str(error)) from error
    if write(files) != archive:
        raise BadZipFile("the headers don't match the files")
    return files


def _read_entries(archive: bytes) -> Iterator[File]:
    position = 0
    while archive.startswith(LOCAL_SIGNATURE, position):
        header_start = position + len(LOCAL_SIGNATURE)
        _, _, method, _, _, data_size, _, name_size = HEADER.unpack_from(archive, header_start)
        name_start = header_start + HEADER.size
        data_start = name_start + name_size
        position = data_start + data_size
        name = archive[name_start:data_start].decode()
        data = archive[data_start:position]
        if method == ZIP_STORED:
            yield File(name, data)
        else:
            yield File(name, zlib.decompress(data, wbits=-zlib.MAX_WBITS), deflated=data)
