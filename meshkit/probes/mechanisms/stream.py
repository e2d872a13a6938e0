"""Send and receive data over TCP connections. ``secure.TlsStream`` has the same interface for TLS."""

from __future__ import annotations

import struct
from collections.abc import Callable, Generator
from contextlib import suppress
from socket import MSG_PEEK, SHUT_WR, SO_LINGER, SOL_SOCKET
from typing import Any, Protocol

from meshkit.probes.transport.loop import READ, WRITE, Wait

RECEIVE = 65536
"""Maximum number of bytes to read at once."""

ORDERLY_CLOSE = struct.pack("ii", 0, 0)
"""The value of SO_LINGER with which closing sends no reset."""


class ByteStream(Protocol):
    """A connection that transfers bytes. The code that opened the connection must close it."""

    def send(self, data: bytes) -> Generator[Wait, Any, None]:
        """Send all data."""

    def receive(self, until: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        """Return data, no bytes at the end of the stream, or None if ``until`` (monotonic time) comes first."""

    def finish(self) -> Generator[Wait, Any, None]:
        """Let ``close`` end the connection in order, because servers log resets."""

    def end_sending(self) -> Generator[Wait, Any, None]:
        """Send the end of the stream. A server reads that instead of the reset, which saves a port in TIME_WAIT."""

    def close(self) -> None:
        """Reset the connection."""


class TcpStream:
    """A TCP connection without encryption."""

    __slots__ = ("_connection", "_number", "on_first_data")

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._number = connection.fileno()
        self.on_first_data: Callable[[bytes], None] | None = None

    def send(self, data: bytes) -> Generator[Wait, Any, None]:
        """Send all data."""
        left = memoryview(data)
        while left:
            try:
                left = left[self._connection.send(left) :]
            except BlockingIOError:
                yield self._number, WRITE, 0.0

    def receive(self, until: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        """Return data, no bytes at the end of the stream, or None if ``until`` (monotonic time) comes first."""
        while (yield self._number, READ, until) is not None:
            try:
                data: bytes = self._connection.recv(RECEIVE)
            except BlockingIOError:  # spurious event
                continue
            if self.on_first_data:
                self.on_first_data(data)
                self.on_first_data = None
            return data
        return None

    def peek(self, until: float = 0.0) -> Generator[Wait, Any, bytes]:
        """Return the data that arrives before ``until`` (monotonic time), and leave it for ``receive``."""
        while (yield self._number, READ, until) is not None:
            with suppress(BlockingIOError):
                return bytes(self._connection.recv(RECEIVE, MSG_PEEK))
        return b""

    def finish(self) -> Generator[Wait, Any, None]:
        """Let ``close`` end the connection in order, because servers log resets."""
        with suppress(OSError):
            self._connection.setsockopt(SOL_SOCKET, SO_LINGER, ORDERLY_CLOSE)
        yield from ()

    def end_sending(self) -> Generator[Wait, Any, None]:
        """Send the end of the stream."""
        with suppress(OSError):
            self._connection.shutdown(SHUT_WR)
        yield from ()

    def pending(self) -> bytes:
        """Return data that has already arrived."""
        try:
            data: bytes = self._connection.recv(RECEIVE)
        except OSError:
            return b""
        return data

    def close(self) -> None:
        """Reset the connection."""
        self._connection.close()
