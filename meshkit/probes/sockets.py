"""Create non-blocking sockets."""

from __future__ import annotations

import socket
import sys


def create_socket(family: int, kind: int, protocol: int = 0) -> socket.socket:
    """Return a non-blocking socket. Only Linux can create one with a single system call."""
    if sys.platform == "linux":
        endpoint = socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
    else:
        endpoint = socket.socket(family, kind, protocol)
        endpoint.settimeout(0)
    return endpoint
