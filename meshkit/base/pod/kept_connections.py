"""Keep connections open between a program's polls. A TLS handshake costs both sides more than a small request."""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from time import monotonic
from typing import NamedTuple

from meshkit.base.pod.client import Connection

MAX_AGE_S = 25.0
"""After this time, a new connection shows whether the server's name, address and certificate still work."""

MAX_IDLE = 8


class KeptConnection(NamedTuple):
    """A connection that one thread has taken. ``server`` stands for the address and for what verifies it."""

    connection: Connection
    server: Hashable
    expires_at: float

    def give_back(self) -> None:
        """Offer the connection for the next request, or close it."""
        with _lock:
            _idle.append(self)
            _close_unusable()


_lock = threading.Lock()
_idle: list[KeptConnection] = []


def take(server: Hashable, create: Callable[[], Connection]) -> KeptConnection:
    """Return an idle connection to a server, or else a new one."""
    with _lock:
        _close_unusable()
        if found := next((each for each in reversed(_idle) if each.server == server), None):
            _idle.remove(found)
            return found
    return KeptConnection(create(), server, monotonic() + MAX_AGE_S)


def _close_unusable() -> None:
    for each in list(_idle):
        if len(_idle) > MAX_IDLE or monotonic() >= each.expires_at or not each.connection.is_idle():
            _idle.remove(each)
            each.connection.close()
