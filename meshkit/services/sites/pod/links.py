"""Carry messages between a site and its junction, and notice when the other end is gone.

A link is a lane without streams. Each message is a line of JSON in DATA frames. Either end sends a ping after a
silence, which also keeps the link in the tables of NATs and HTTP proxies.
"""

from __future__ import annotations

import json
import os
import socket
from typing import Any, Protocol

from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.ciphers import Cipher, Credentials
from meshkit.services.expose.pod.relay.frames import ProtocolError
from meshkit.services.expose.pod.relay.lanes import Lane
from meshkit.services.expose.pod.relay.relay_state import RelayState

HANDSHAKE_S = 8.0
QUIET_S = 10.0
SILENT_S = 3.0
LOST_S = 10.0
"""The silence before a ping, and the times without an answer after which a link counts as silent, and then closes."""

MAX_MESSAGE_BYTES = 512 << 10
"""Enough for the settings of all ports of a federation."""

Message = dict[str, Any]


def create_credentials(own: str, other: str) -> Credentials:
    """Return TLS settings with a certificate and its key, which accept only one other certificate. Raise OSError."""
    credentials = Credentials()
    with os.fdopen(os.memfd_create("credentials"), "w", encoding="ascii") as file:  # OpenSSL reads keys only from files
        file.write(own)
        file.flush()
        credentials.load(f"/proc/self/fd/{file.fileno()}", other, instance=b"")
    return credentials


class Owner(Protocol):
    """A site, or the junction's record of one."""

    def take_message(self, link: Link, message: Message) -> None:
        """Apply a message. Raise KeyError, TypeError, ValueError or AttributeError if it is malformed."""

    def follow_link(self, link: Link) -> None:
        """Note that a link has become ready, silent or closed, or has answered again."""


class Link(Lane):
    """One end of a link. ``peer`` is the name that the other certificate must have."""

    def __init__(self, owner: Owner, state: RelayState, connection: socket.socket, cipher: Cipher, peer: str) -> None:
        super().__init__(state, connection, cipher, address="")
        self.is_silent = False
        self._user = owner
        self._peer = peer
        self._rest = b""
        self._heard_at = self.born_at
        self._asked_at = 0.0
        self._timer.start(HANDSHAKE_S)

    def tell(self, **message: Any) -> None:
        """Send a message, and expect a sign of life."""
        if self.output.size > MAX_MESSAGE_BYTES:  # the other end doesn't read
            self.close()
            return
        self.send(frames.DATA, json.dumps(message, separators=(",", ":")).encode() + b"\n")
        self.ping()

    def ping(self) -> None:
        """Find out soon whether the link still works."""
        self.send(frames.PING)
        self._asked_at = self._asked_at or self._loop.now
        self._timer.start(SILENT_S)
        self.flush()

    def _start(self) -> None:
        if self.cipher.peer != self._peer:
            raise ProtocolError("the certificate has another name")
        self.is_ready = True
        self._timer.start(QUIET_S)
        self._user.follow_link(self)

    def _hear(self) -> None:
        self._heard_at = self._loop.now
        self._asked_at = 0.0
        self._set_silent(is_silent=False)

    def _receive_frame(self, kind: int, payload: bytes) -> None:
        if kind != frames.DATA or len(self._rest) > MAX_MESSAGE_BYTES:
            raise ProtocolError("unexpected frame")
        *lines, self._rest = (self._rest + payload).split(b"\n")
        try:
            for line in lines:
                self._user.take_message(self, json.loads(line))
        except (KeyError, TypeError, ValueError, AttributeError, RecursionError):
            raise ProtocolError("malformed message") from None

    def _check(self) -> None:
        now = self._loop.now
        if not self.is_ready or (self._asked_at and now >= self._asked_at + LOST_S):
            self.close()
        elif self._asked_at:
            self._set_silent(is_silent=now >= self._asked_at + SILENT_S)
            self._timer.start(self._asked_at + (LOST_S if self.is_silent else SILENT_S) - now)
        elif now >= self._heard_at + QUIET_S:
            self.ping()
        else:
            self._timer.start(self._heard_at + QUIET_S - now)

    def _set_silent(self, *, is_silent: bool) -> None:
        if is_silent != self.is_silent:
            self.is_silent = is_silent
            self._user.follow_link(self)

    def _forget(self) -> None:
        self._user.follow_link(self)
