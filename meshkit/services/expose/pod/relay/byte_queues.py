"""Hold bytes in the order of their arrival, without copying them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

SMALL_BYTES = 2048
"""Smaller parts are joined. Otherwise, each single byte of a slow sender would take 40."""


class ByteQueue:
    """The parts of a byte string, oldest first."""

    __slots__ = ("parts", "size")

    def __init__(self) -> None:
        self.parts = deque[bytes]()
        self.size = 0

    def append(self, data: bytes) -> None:
        """Add bytes at the end."""
        self.size += len(data)
        if self.parts and len(data) < SMALL_BYTES and len(self.parts[-1]) < SMALL_BYTES:
            self.parts[-1] += data
        elif data:
            self.parts.append(data)

    def drop(self, count: int) -> None:
        """Remove the oldest bytes."""
        self.size -= count
        if not self.size:
            self.parts.clear()
            return
        while count >= len(self.parts[0]):
            count -= len(self.parts.popleft())
        self.parts[0] = self.parts[0][count:]

    def clear(self) -> None:
        """Remove all bytes."""
        self.drop(self.size)

    def read_from(self, offset: int) -> Iterator[bytes]:
        """Yield the parts after the first ``offset`` bytes, and keep them."""
        for part in self.parts:
            if offset < len(part):
                yield part[offset:]
            offset = max(offset - len(part), 0)
