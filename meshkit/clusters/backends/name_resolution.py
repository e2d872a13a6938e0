"""Resolve host names on this machine."""

from __future__ import annotations

import socket


def resolve(name: str) -> tuple[str, ...]:
    """Return the sorted IP addresses of a host name. This may take seconds.

    Return an empty tuple if the name does not resolve.
    """
    try:
        found = socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return ()
    return tuple(sorted({str(entry[4][0]) for entry in found}))
