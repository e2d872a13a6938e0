"""Read the files that users give, including passphrases, within a size limit.

A path can lead to an endless pipe or device, so each read stops one byte after its limit. No error contains a file's
content. docs/reference/input-limits.md lists the limits.
"""

from __future__ import annotations

import codecs
import errno
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import BinaryIO

from meshkit.base.errors import UsageError

KIB = 1 << 10
MIB = 1 << 20
GIB = 1 << 30


def read_limited(path: Path, limit: int) -> bytes:
    """Return the content of a file, which may be an endless pipe or device.

    Raise OSError if the file can't be read or has more than ``limit`` bytes. The error's ``strerror`` names the limit.
    """
    with path.open("rb") as file:
        return read_rest(file, limit)


def read_rest(file: BinaryIO, limit: int) -> bytes:
    """Return the rest of an open file. Raise the same errors as ``read_limited``."""
    content = file.read(limit + 1)
    if len(content) > limit:
        raise OSError(errno.EFBIG, f"the file is larger than {format_size(limit)}")
    return content


def decode(content: bytes) -> str:
    """Decode UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell 5 writes. Raise UnicodeError."""
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        return content.decode("utf-16" if is_utf16 else "utf-8-sig")
    except UnicodeDecodeError:
        raise UnicodeError("the file is not in UTF-8 or UTF-16") from None  # the original error holds the content


def format_size(size: int) -> str:
    """Format a limit in the largest unit that divides it."""
    units = ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB"), (1, "bytes"))
    return next(f"{size // unit} {name}" for unit, name in units if size % unit == 0)


MAX_PASSPHRASE_BYTES = MIB


def read_passphrase(file: Path | None, environment: Mapping[str, str]) -> bytes | None:
    """Return the passphrase from a file or the environment, or None."""
    if file is None:
        # Kubernetes Secrets from files often end with a newline.
        return environment.get("MESHKIT_CA_PASSPHRASE", "").rstrip("\r\n").encode() or None
    try:
        content = read_limited(file, MAX_PASSPHRASE_BYTES)
    except OSError as error:
        raise UsageError(
            f"can't read the passphrase file {file}: {error.strerror}",
            hint=f"check the path and the file's permissions: ls -l {shlex.quote(str(file))}",
        ) from error
    passphrase = content.rstrip(b"\r\n")
    if not passphrase:
        raise UsageError(f"the passphrase file {file} is empty", hint="write the passphrase to the file")
    return passphrase
