"""Stop the listening sockets of test servers."""

from __future__ import annotations

import socket
from contextlib import suppress


def stop_listening(listener: socket.socket) -> None:
    """Interrupt the thread that waits in accept(). Linux needs shutdown() for that, and macOS needs close()."""
    with suppress(OSError):  # macOS reports ENOTCONN
        listener.shutdown(socket.SHUT_RDWR)
    listener.close()
