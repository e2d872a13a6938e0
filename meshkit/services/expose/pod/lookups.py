"""Resolve names with a time limit. With a silent DNS server, getaddrinfo takes longer than commands wait for a pod."""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Sequence
from contextlib import suppress

TIMEOUT_S = 11.0
"""Enough for two lost queries, which the resolver repeats after 5 s each."""


def resolve(host: str) -> list[str]:
    """Return a host's addresses. Raise OSError, or ValueError for an invalid name."""
    results: queue.SimpleQueue[list[str] | Exception] = queue.SimpleQueue()

    def ask() -> None:
        try:
            results.put([str(each[-1][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)])
        except (OSError, ValueError) as error:
            results.put(error)

    threading.Thread(target=ask, name="lookup", daemon=True).start()
    try:
        result = results.get(timeout=TIMEOUT_S)
    except queue.Empty:
        raise socket.gaierror(socket.EAI_AGAIN, f"name not resolved within {TIMEOUT_S:g} s") from None
    if isinstance(result, Exception):
        raise result
    return result


def connect(addresses: Sequence[str], port: int, timeout_s: float) -> socket.socket:
    """Connect to the first address that accepts the connection, or raise the last one's error."""
    for address in addresses[:-1]:
        with suppress(OSError):
            return socket.create_connection((address, port), timeout_s)
    return socket.create_connection((addresses[-1], port), timeout_s)
