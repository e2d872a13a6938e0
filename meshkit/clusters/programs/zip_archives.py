"""Pack and unpack zip archives in memory. Their bytes depend on the build of zlib, so compare only their files."""

from __future__ import annotations

import io
import zlib
from collections.abc import Mapping
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile, ZipInfo

LEVEL = 6
READABLE_FILE = 0o100644 << 16

MAX_UNPACKED_BYTES = 16 << 20
"""The limit for an archive that someone may have replaced in a cluster. The largest program has 2 MB."""

INNER = "files.zip"
NESTED_ENTRY = f"""\
import os, sys, zipimport
file = os.memfd_create("meshkit") if hasattr(os, "memfd_create") else os.open(".", os.O_TMPFILE | os.O_RDWR)
with open(file, "wb", closefd=False) as inner:
    inner.write(__loader__.get_data("{INNER}"))
sys.path[0] = f"/proc/self/fd/{{file}}"
exec(zipimport.zipimporter(sys.path[0]).get_code("__main__"))
""".encode()
"""Runs the inner archive from a file without a name. Some builds of Python lack memfd_create."""


def write_nested(files: Mapping[str, bytes]) -> bytes:
    """Return a program for Linux whose files are compressed together, which saves a quarter of the size."""
    return write({"__main__.py": NESTED_ENTRY, INNER: write(files, ZIP_STORED)})


def write(files: Mapping[str, bytes], compression: int = ZIP_DEFLATED) -> bytes:
    """Return an archive with the files, sorted by name and without the current time."""
    buffer = io.BytesIO()
    with ZipFile(buffer, "w") as archive:
        for name in sorted(files):
            entry = ZipInfo(name)
            entry.external_attr = READABLE_FILE
            archive.writestr(entry, files[name], compress_type=compression, compresslevel=LEVEL)
    return buffer.getvalue()


def read(data: bytes) -> dict[str, bytes]:
    """Return an archive's files by name, also of a nested one. Raise BadZipFile if the archive is damaged."""
    files = _unpack(data)
    is_nested = files.keys() == {"__main__.py", INNER} and files["__main__.py"] == NESTED_ENTRY
    return _unpack(files[INNER]) if is_nested else files


def _unpack(data: bytes) -> dict[str, bytes]:
    try:
        with ZipFile(io.BytesIO(data)) as archive:
            if sum(entry.file_size for entry in archive.infolist()) > MAX_UNPACKED_BYTES:
                raise BadZipFile("the files are too large")
            return {name: archive.read(name) for name in archive.namelist()}
    except (zlib.error, EOFError, OSError, RuntimeError, ValueError) as error:
        raise BadZipFile(str(error)) from error
