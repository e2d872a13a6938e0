"""Encrypt and decrypt a backup's tar archive in chunks.

A file has a line with the format's version, a salt, a nonce, and the archive as one message of AES-256-GCM.
"""

from __future__ import annotations

import os
import re
import tarfile
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import BinaryIO

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from meshkit.base.errors import MeshkitError
from meshkit.base.files import spool
from meshkit.base.files.formats import Format
from meshkit.base.files.inputs import GIB, format_size

FORMAT = Format("backup", 1)
MAGIC = b"meshkit backup %d\n" % FORMAT.version
SALT_BYTES = 16
NONCE_BYTES = 12
TAG_BYTES = 16

MAX_BYTES = 32 * GIB
"""The limit of a backup's size. One message of GCM can have almost 64 GiB (NIST SP 800-38D)."""

Derivation = Callable[[bytes], bytes]
"""A function that returns the key for a salt, from one passphrase."""

_TAR_MAGIC = slice(257, 262)


def encrypt(chunks: Iterable[bytes], derive: Derivation) -> Iterator[bytes]:
    """Yield the content of a backup file. Raise MeshkitError if it exceeds the limit."""
    salt = os.urandom(SALT_BYTES)
    nonce = os.urandom(NONCE_BYTES)
    cipher = Cipher(algorithms.AES(derive(salt)), modes.GCM(nonce)).encryptor()
    cipher.authenticate_additional_data(MAGIC)
    yield MAGIC + salt + nonce
    yield from map(cipher.update, _limit(chunks, len(MAGIC + salt + nonce) + TAG_BYTES))
    yield cipher.finalize() + cipher.tag


def check_header(file: BinaryIO) -> None:
    """Read the first line. Raise MeshkitError if the file is no backup, or has a newer format."""
    line = file.readline(64)
    if found := re.fullmatch(rb"meshkit backup ([0-9]{1,6})\n", line):
        FORMAT.check(found[1], "the file")
    if line != MAGIC:
        raise MeshkitError("the file is not a backup", hint="use a file that meshkit backup created")


def check_size(size: int) -> None:
    """Raise MeshkitError if a backup exceeds the limit."""
    if size > MAX_BYTES:
        hint = "use a smaller backup, or save each datacenter with: consul snapshot save FILE"
        raise MeshkitError(f"the backup is larger than {format_size(MAX_BYTES)}", hint=hint)


def decrypt(file: BinaryIO, derivations: Iterable[Derivation]) -> spool.Content:
    """Return the verified archive that follows the first line, with the first passphrase that fits.

    Raise MeshkitError if no passphrase fits, or the file is damaged or too large.
    """
    try:
        return spool.collect(_decrypt(file, derivations))
    except (InvalidTag, ValueError):
        text = "the passphrase for the backup is wrong, or the file is damaged"
        raise MeshkitError(text, hint="use the passphrase with which you created the backup") from None


def _decrypt(file: BinaryIO, derivations: Iterable[Derivation]) -> Iterator[bytes]:
    _check_length(file)
    salt = file.read(SALT_BYTES)
    nonce = file.read(NONCE_BYTES)
    held = file.read(_TAR_MAGIC.stop + TAG_BYTES)
    # The tag is at the end. The archive's first header reveals a wrong passphrase without reading gigabytes.
    ciphers = (Cipher(algorithms.AES(derive(salt)), modes.GCM(nonce)) for derive in derivations)
    fitting = next((each for each in ciphers if each.decryptor().update(held)[_TAR_MAGIC] == b"ustar"), None)
    if fitting is None:
        raise InvalidTag
    cipher = fitting.decryptor()
    cipher.authenticate_additional_data(MAGIC)
    for chunk in _limit(iter(partial(file.read, spool.CHUNK_BYTES), b""), len(MAGIC + salt + nonce + held)):
        held += chunk
        yield cipher.update(held[:-TAG_BYTES])
        held = held[-TAG_BYTES:]
    yield cipher.finalize_with_tag(held)


def _check_length(file: BinaryIO) -> None:
    """Refuse a file that ends within a block of the archive, before deriving a key takes time and memory."""
    if not file.seekable():
        return
    start = file.tell()
    end = file.seek(0, os.SEEK_END)
    file.seek(start)
    if (end - start) % tarfile.BLOCKSIZE != SALT_BYTES + NONCE_BYTES + TAG_BYTES:
        text = "the backup is incomplete, or the file is damaged"
        raise MeshkitError(text, hint="copy the file again in binary mode, or use another backup")


def _limit(chunks: Iterable[bytes], size: int) -> Iterator[bytes]:
    for chunk in chunks:
        size += len(chunk)
        check_size(size)
        yield chunk
