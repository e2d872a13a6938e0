"""Run exchanges on blocking sockets."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Callable
from contextlib import suppress

from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.exchange_steps import MAX_BYTES, Answer, Exchange, Hello, Inbox, Receive, Send, Step


class Conversation:
    """A connection whose exchange must end within ``timeout_s``. ``wrap`` performs a TLS handshake on request."""

    def __init__(
        self,
        connection: socket.socket,
        timeout_s: float,
        wrap: Callable[[socket.socket], socket.socket] | None = None,
    ) -> None:
        self.received = b""
        """The first bytes from the server."""
        self._connection = connection
        self._deadline = time.monotonic() + timeout_s
        self._wrap = wrap

    def run(self, exchange: Exchange) -> Answer:
        """Return the server's answer, after which the caller only closes the socket. Raise OSError or EOFError."""
        try:
            step = next(exchange)
            while True:
                try:
                    data = self._perform(step)
                except OSError as error:
                    step = exchange.throw(error)
                else:
                    step = exchange.send(data)
        except StopIteration as stop:
            answer: Answer = stop.value
        self._end_tls()
        return answer

    def _end_tls(self) -> None:
        """Send close_notify, because servers log an error without it. Don't wait for the reply."""
        if isinstance(self._connection, ssl.SSLSocket):
            with suppress(OSError):
                self._connection.settimeout(0)
                self._connection.unwrap()

    def _perform(self, step: Step) -> bytes:
        if (left_s := self._deadline - time.monotonic()) <= 0:
            raise TimeoutError
        self._connection.settimeout(left_s)
        if isinstance(step, Receive):
            data = self._connection.recv(MAX_BYTES)
            self.received = self.received or data
            return data
        if isinstance(step, Send):
            self._connection.sendall(step.data)
        elif self._wrap:
            self._connection = self._wrap(self._connection)
        else:
            raise OSError("the server expects TLS")
        return b""


def listen(connection: socket.socket, wait_s: float) -> bytes:
    """Return a server's greeting, or no bytes if it stays silent. Raise EOFError if it closes the connection."""
    connection.settimeout(wait_s)
    try:
        data = connection.recv(MAX_BYTES)
    except TimeoutError:
        return b""
    if not data:
        raise EOFError
    return data


def leave(connection: socket.socket, greeting: bytes, hello: Hello, timeout_s: float) -> tuple[str, Answer | None]:
    """Reply to a greeting as its protocol expects. Return the protocol, and the answer if it has an exchange."""
    protocol = protocol_catalog.recognize(greeting)
    if protocol not in protocol_catalog.ANSWERABLE:
        return protocol, None
    return protocol, Conversation(connection, timeout_s).run(protocol_catalog.start(protocol, hello, Inbox(greeting)))
