"""Keep two lab commands from changing the same cluster, or the parts that clusters share, at the same time."""

from __future__ import annotations

import fcntl
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from meshkit.base.events import Note, Observer

LOCK = Path("/run/meshkit-lab.lock")
"""Lock file that all labs on a machine share, because the labs use the same addresses and interface names."""


@contextmanager
def locked(names: Sequence[str], observe: Observer) -> Iterator[Callable[[], AbstractContextManager[None]]]:
    """Prevent other commands from changing clusters. Yield a function that locks the parts that all clusters share.

    For each cluster, lock one byte of the lock file. A checksum of the cluster's name selects the byte.
    """
    with LOCK.open("w") as file:
        for byte in sorted({zlib.crc32(name.encode()) for name in names}):
            try:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, byte)
            except OSError:
                observe(Note("waiting for another lab command that changes the same cluster"))
                fcntl.lockf(file, fcntl.LOCK_EX, 1, byte)

        @contextmanager
        def shared_parts() -> Iterator[None]:
            fcntl.flock(file, fcntl.LOCK_EX)
            try:
                yield
            finally:
                fcntl.flock(file, fcntl.LOCK_UN)

        yield shared_parts
