"""Create non-blocking sockets."""

from __future__ import annotations

import errno
import socket
import sys
from typing import Any

from meshkit.probes.reasons import ProbeFailed


def create_socket(family: int, kind: int, protocol: int = 0) -> socket.socket:
    """Return a non-blocking socket. Only Linux can create one with a single system call."""
    if sys.platform == "linux":
        endpoint = socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
    else:
        endpoint = socket.socket(family, kind, protocol)
        endpoint.settimeout(0)
    return endpoint


def bind_source(endpoint: Any, source: str) -> None:
    """Let a socket send from an address. Raise ProbeFailed if this machine doesn't have the address."""
    try:
        endpoint.bind((source, 0))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:  # no port is free
            raise
        raise ProbeFailed("no_route", f"the prober's machine doesn't have the source address {source}") from error
