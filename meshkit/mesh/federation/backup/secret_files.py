"""Create and read files with secrets."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import MIB, read_limited, read_passphrase
from meshkit.mesh.federation.backup.archive import PASSPHRASE, SUFFIX, Backup
from meshkit.mesh.federation.backup.encryption import MAGIC, check_size

MAX_BYTES = MIB


def create_file(path: Path, content: bytes | Iterable[bytes]) -> None:
    """Create a file that only its owner can read. Raise UsageError if it exists. Leave no incomplete file."""
    try:
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as created:
            try:
                created.writelines([content] if isinstance(content, bytes) else content)
                created.flush()
                os.fsync(created.fileno())
            except BaseException:
                path.unlink()
                raise
    except OSError as error:
        raise UsageError(f"can't create {path}: {error.strerror}", hint="choose another file") from error


def read_file(path: Path, command: str) -> bytes:
    """Read a file with keys. If that fails, raise UsageError with the command that creates such files."""
    with _convert_errors(path, command):
        return read_limited(path, MAX_BYTES)


def is_backup(path: Path) -> bool:
    """Return whether a regular file begins like a backup."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(len(MAGIC)) == MAGIC
    return False


def read_backup(path: Path, passphrase: bytes | None, ask: Callable[[], bytes]) -> Backup:
    """Read and decrypt a backup, which may come from a pipe. Call ``ask`` if a passphrase is needed but missing."""
    with _convert_errors(path, "meshkit backup FILE"), path.open("rb") as file:
        check_size(os.fstat(file.fileno()).st_size)
        return Backup.read(file, _list_passphrases(path, passphrase, ask))


def _list_passphrases(path: Path, passphrase: bytes | None, ask: Callable[[], bytes]) -> Iterator[bytes]:
    """Yield the passphrase of automatic backups, which is in their directory, and then the user's passphrase."""
    beside = path.with_name(PASSPHRASE)
    if path.suffix == SUFFIX and beside.is_file():
        yield read_passphrase(beside, {}) or b""
        if passphrase is None:
            return
    yield passphrase or ask()


@contextmanager
def _convert_errors(path: Path, command: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        hint = f"check the path and the file's permissions, or create the file: {command}"
        raise UsageError(f"can't read {path}: {error.strerror}", hint=hint) from error
