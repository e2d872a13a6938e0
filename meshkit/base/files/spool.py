"""Keep large secret content, such as Consul's snapshots, out of memory.

The content is in a temporary file without a name. It is encrypted with a key that exists only in this process, so
the disk keeps no secret.
"""

from __future__ import annotations

import io
import itertools
import os
import tempfile
import weakref
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, BinaryIO

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from meshkit.base.errors import MeshkitError
from meshkit.base.files.inputs import KIB

CHUNK_BYTES = 256 * KIB
_BLOCK_BYTES = 16


class _EncryptedFile:
    """A temporary file that is deleted with its last reference. The mode CTR allows reading from any position."""

    def __init__(self) -> None:
        self._key = algorithms.AES(os.urandom(32))
        with _convert_errors():
            self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 - closed by the finalizer
        weakref.finalize(self, self._file.close)
        self.size = 0

    def append(self, chunk: bytes) -> None:
        rest = memoryview(self._apply_key(chunk, self.size))
        with _convert_errors():
            while rest:
                rest = rest[self._file.write(rest) :]
        self.size += len(chunk)

    def read(self, start: int, size: int) -> bytes:
        with _convert_errors():
            return self._apply_key(os.pread(self._file.fileno(), size, start), start)

    def _apply_key(self, chunk: bytes, start: int) -> bytes:
        block, skipped = divmod(start, _BLOCK_BYTES)
        cipher = Cipher(self._key, modes.CTR(block.to_bytes(_BLOCK_BYTES))).encryptor()
        cipher.update(bytes(skipped))
        return cipher.update(chunk)


@dataclass(frozen=True)
class Spool:
    """A part of a temporary file. Like bytes, it has a length and slices."""

    file: _EncryptedFile
    positions: range

    def __len__(self) -> int:
        return len(self.positions)

    def __getitem__(self, part: slice) -> Spool:
        return Spool(self.file, self.positions[part])

    def __bytes__(self) -> bytes:
        return self.file.read(self.positions.start, len(self))


Content = bytes | Spool


def collect(chunks: Iterable[bytes]) -> Content:
    """Join chunks, in memory if they are small. Raise MeshkitError if the temporary file can't be written."""
    rest = iter(chunks)
    start = b""
    for chunk in rest:
        start += chunk
        if len(start) > CHUNK_BYTES:
            break
    else:
        return start
    file = _EncryptedFile()
    for chunk in itertools.chain([start], rest):
        file.append(chunk)
    return Spool(file, range(file.size))


def split(content: Content) -> Iterator[bytes]:
    """Yield the content in chunks."""
    for start in range(0, len(content), CHUNK_BYTES):
        yield bytes(content[start : start + CHUNK_BYTES])


def open_content(content: Content, most: int) -> BinaryIO:
    """Return a seekable file. It raises ValueError for a read of more than ``most`` bytes at once."""
    return _Reader(content, most)  # type: ignore[return-value]


class _Reader(io.RawIOBase):
    def __init__(self, content: Content, most: int) -> None:
        self._content = content
        self._most = most
        self._position = 0

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: len(self._content)}
        self._position = origins[whence] + offset
        return self._position

    def read(self, size: Any = -1) -> bytes:
        if not 0 <= size <= self._most:
            raise ValueError(size)
        chunk = bytes(self._content[self._position : self._position + size])
        self._position += len(chunk)
        return chunk


@contextmanager
def _convert_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        hint = "set TMPDIR to a directory with free space for twice the size of a backup"
        raise MeshkitError(f"can't use a temporary file: {error.strerror}", hint=hint) from error
