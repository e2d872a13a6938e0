"""Leave a connection idle before its first message, and test it without sending data."""

from __future__ import annotations

import os
import select
import socket
import time

from meshkit.diagnosis.trace.plain.pod.messages import Attempt

KEEPALIVES = 3
PEER_CLOSED = 0x2000
"""POLLRDHUP, which Python defines only on Linux."""


def pause(connection: socket.socket, idle_s: float, attempt: Attempt) -> None:
    """Wait without reading. Raise OSError after a reset, and EOFError if the other side closes the connection."""
    began = time.monotonic()
    try:
        _wait(connection, idle_s)
    except (OSError, EOFError):
        attempt.idle_limit_s = time.monotonic() - began
        raise


def send_keepalives(connection: socket.socket) -> None:
    """Raise OSError unless the other side acknowledges a TCP keepalive."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVES)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    _wait(connection, KEEPALIVES + 2)


def _wait(connection: socket.socket, wait_s: float) -> None:
    waiting = select.poll()
    waiting.register(connection, PEER_CLOSED)
    if not waiting.poll(1000 * wait_s):
        return
    if code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        raise OSError(code, os.strerror(code))
    raise EOFError
