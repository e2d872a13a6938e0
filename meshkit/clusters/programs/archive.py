"""Pack and unpack zip archives in memory. Their bytes depend on the build of zlib, so compare only their files."""

from __future__ import annotations

import io
import zlib
from collections.abc import Mapping
from zipfile import ZIP_DEFLATED, BadZipFile, ZipFile, ZipInfo

LEVEL = 6
READABLE_FILE = 0o100644 << 16

MAX_UNPACKED_BYTES = 16 << 20
"""The limit for an archive that someone may have replaced in a cluster. The largest program has 2 MB."""


def write(files: Mapping[str, bytes]) -> bytes:
    """Return an archive with the files, sorted by name and without the current time."""
    buffer = io.BytesIO()
    with ZipFile(buffer, "w") as archive:
        for name in sorted(files):
            entry = ZipInfo(name)
            entry.external_attr = READABLE_FILE
            archive.writestr(entry, files[name], compress_type=ZIP_DEFLATED, compresslevel=LEVEL)
    return buffer.getvalue()


def read(data: bytes) -> dict[str, bytes]:
    """Return an archive's files by name. Raise BadZipFile if the archive is damaged."""
    try:
        with ZipFile(io.BytesIO(data)) as archive:
            if sum(entry.file_size for entry in archive.infolist()) > MAX_UNPACKED_BYTES:
                raise BadZipFile("the files are too large")
            return {name: archive.read(name) for name in archive.namelist()}
    except (zlib.error, EOFError, OSError, RuntimeError, ValueError) as error:
        raise BadZipFile(str(error)) from error
