"""Store files in a directory that only its owner can read. Files are complete even after a killed run.

Files are written under another name, synced and renamed. If other users own or can access a file or directory, meshkit
refuses to use the directory. It doesn't fix the permissions, because the other users may already know the secrets.
"""

from __future__ import annotations

import errno
import fcntl
import os
import shlex
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

from meshkit.base.errors import MeshkitError
from meshkit.base.files.inputs import KIB, MIB, read_rest

FOLDER_MODE = 0o700
FILE_MODE = 0o600
OTHERS = stat.S_IRWXG | stat.S_IRWXO
PARTIAL = ".partial"
LOCK = "lock"

MAX_BYTES = 4 * MIB
"""The limit of a file that is read. The clusters store the state in a Secret, which holds only 1 MiB."""


class PrivateFolder:
    """The directory at ``path``. It is created when the first file is written. All errors are MeshkitErrors."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def read(self, name: str) -> bytes | None:
        """Return a file's content, or None if it doesn't exist."""
        path = self.path / name
        with _convert_errors("read", path):
            if not self.path.exists():
                return None
            _check_private(self.path, self.path.lstat())
            try:
                fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)  # a named pipe would block
            except FileNotFoundError:
                return None
            with os.fdopen(fd, "rb") as file:
                _check_private(path, os.fstat(fd))
                if not stat.S_ISREG(os.fstat(fd).st_mode):
                    raise OSError(errno.EINVAL, "it is not a regular file")
                return read_rest(file, MAX_BYTES)

    def write(self, name: str, content: bytes | Iterable[bytes]) -> None:
        """Create or replace a file. If the write fails, the old file remains."""
        with _convert_errors("write", self.path / name):
            self._ensure()
            partial = self.path / f"{name}{PARTIAL}"
            partial.unlink(missing_ok=True)
            with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, FILE_MODE), "wb") as file:
                file.writelines([content] if isinstance(content, bytes) else content)
                file.flush()
                os.fsync(file.fileno())
            partial.replace(self.path / name)
            self._sync()

    def delete(self, name: str) -> None:
        """Delete a file if it exists."""
        with _convert_errors("delete", self.path / name):
            (self.path / name).unlink(missing_ok=True)

    def remove(self, last: str) -> None:
        """Delete the directory and its files.

        Delete the file ``last`` after the other files, so that another run can finish an interrupted removal.
        """
        with _convert_errors("delete", self.path):
            if not self.path.exists():
                return
            files = [file for file in self.path.iterdir() if file.is_symlink() or not file.is_dir()]
            for file in sorted(files, key=lambda f: (f.name == LOCK, f.name == last, f.name)):
                file.unlink()
            self.path.rmdir()

    @contextmanager
    def locked(self, what: str) -> Iterator[None]:
        """Lock the directory. Raise MeshkitError if another process holds the lock.

        The error uses ``what`` as the name of the data that the other process is changing.
        """
        with _convert_errors("lock", self.path / LOCK):
            file = self._acquire(what)
        with file:
            yield

    def _acquire(self, what: str) -> TextIO:
        self._ensure()
        path = self.path / LOCK
        while True:
            file = os.fdopen(os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, FILE_MODE), "r+")
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                with file:
                    holder = file.read(KIB).strip() or "unknown"
                text = f"another meshkit command is changing {what} (process {holder})"
                raise MeshkitError(text, hint="wait until that command ends, then run your command again") from error
            # The previous holder may have deleted the directory. A lock on a deleted file has no effect.
            if path.exists() and path.stat().st_ino == os.fstat(file.fileno()).st_ino:
                break
            file.close()
            self._ensure()
        file.truncate()
        file.write(str(os.getpid()))
        file.flush()
        for leftover in self.path.glob(f"*{PARTIAL}"):
            leftover.unlink()
        return file

    def _ensure(self) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True, mode=FOLDER_MODE)
        self.path.mkdir(exist_ok=True, mode=FOLDER_MODE)
        _check_private(self.path, self.path.lstat())

    def _sync(self) -> None:
        """Sync the directory to disk, so that renamed files keep their new names after a crash."""
        fd = os.open(self.path, os.O_RDONLY)
        try:
            os.fsync(fd)
        finally:
            os.close(fd)


@contextmanager
def _convert_errors(action: str, path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = "it is a symbolic link" if error.errno == errno.ELOOP else str(error.strerror)
        raise MeshkitError(
            f"can't {action} {path}: {reason[:1].lower()}{reason[1:]}",
            hint=f"check the path: ls -ld {shlex.quote(str(path))}",
        ) from error


def _check_private(path: Path, found: os.stat_result) -> None:
    if stat.S_ISLNK(found.st_mode):
        raise MeshkitError(f"{path} is a symbolic link", hint="replace the link with the directory to which it points")
    if found.st_uid != os.geteuid():
        raise MeshkitError(f"{path} belongs to another user", hint=f"check the owner: ls -ld {shlex.quote(str(path))}")
    if found.st_mode & OTHERS:
        raise MeshkitError(
            f"other users can access {path}", hint=f"restrict the permissions: chmod -R go= {shlex.quote(str(path))}"
        )
