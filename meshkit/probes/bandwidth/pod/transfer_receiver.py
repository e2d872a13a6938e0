"""Receive and discard data. A public load balancer can expose this port, so clients without the secret get no byte."""

from __future__ import annotations

import hmac
import selectors
import socket
import time
from contextlib import suppress
from dataclasses import dataclass, field

from meshkit.probes.bandwidth.pod import transfer_sockets

BUFFER_BYTES = 1 << 20
BACKLOG = 1024
MAX_STRANGERS = 256
"""Connections that have not shown the secret yet. A further one replaces the oldest."""

MAX_PING_BYTES = 1 << 20


@dataclass(frozen=True)
class Settings:
    """``address`` is empty for all addresses. The receiver ends after ``max_bytes`` of data or after ``lifetime_s``."""

    address: str
    port: int
    sender_secret: str = field(repr=False)
    receiver_secret: str = field(repr=False)
    max_bytes: int
    lifetime_s: float


@dataclass
class _Peer:
    """A connection of the sender."""

    kind: str
    received: int = 0
    reported: int = 0


class Receiver:
    """Listens from its creation. Raises OSError if the port is in use."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._listener = _listen(settings.address, settings.port)
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._strangers: dict[socket.socket, bytes] = {}
        self._peers: dict[socket.socket, _Peer] = {}
        self._buffer = bytearray(BUFFER_BYTES)
        self._total = 0

    @property
    def port(self) -> int:
        """Return the port on which the receiver listens."""
        return int(self._listener.getsockname()[1])

    def run(self) -> None:
        """Serve until a cap is exceeded."""
        until = time.monotonic() + self._settings.lifetime_s
        report_at = 0.0
        while time.monotonic() < until and self._total <= self._settings.max_bytes:
            for key, _ in self._selector.select(transfer_sockets.TICK_S):
                if isinstance(key.fileobj, socket.socket):
                    self._handle(key.fileobj)
            if time.monotonic() >= report_at:
                self._report()
                report_at = time.monotonic() + transfer_sockets.TICK_S

    def _handle(self, connection: socket.socket) -> None:
        if connection is self._listener:
            with suppress(OSError):  # the client has reset the connection
                self._accept()
            return
        try:
            if connection in self._peers:
                self._receive(connection)
            elif connection in self._strangers:
                self._read_head(connection)
        except BlockingIOError:
            return
        except OSError:
            self._close(connection)

    def _accept(self) -> None:
        connection, _ = self._listener.accept()
        if len(self._strangers) >= MAX_STRANGERS:
            self._close(next(iter(self._strangers)))
        connection.setblocking(False)  # noqa: FBT003 - it takes no keywords
        self._strangers[connection] = b""
        self._selector.register(connection, selectors.EVENT_READ)

    def _read_head(self, connection: socket.socket) -> None:
        part = connection.recv(transfer_sockets.MAX_HEAD_BYTES)
        head = self._strangers[connection] + part
        if part and transfer_sockets.END_OF_HEAD not in head and len(head) < transfer_sockets.MAX_HEAD_BYTES:
            self._strangers[connection] = head
        elif part and hmac.compare_digest(
            transfer_sockets.get_header(head, transfer_sockets.SECRET_HEADER), self._settings.sender_secret.encode()
        ):
            del self._strangers[connection]
            self._peers[connection] = _Peer(
                transfer_sockets.get_header(head, transfer_sockets.KIND_HEADER).decode(errors="replace")
            )
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            _send_whole(connection, transfer_sockets.create_response(self._settings.receiver_secret))
        else:
            self._close(connection)

    def _receive(self, connection: socket.socket) -> None:
        peer = self._peers[connection]
        size = connection.recv_into(self._buffer)
        peer.received += size
        if not size or (peer.kind == transfer_sockets.PING and peer.received > MAX_PING_BYTES):
            self._close(connection)
        elif peer.kind == transfer_sockets.PING:
            _send_whole(connection, bytes(self._buffer[:size]))
        else:
            self._total += size

    def _report(self) -> None:
        due = {
            key: peer
            for key, peer in self._peers.items()
            if peer.kind != transfer_sockets.PING and peer.received > peer.reported
        }
        busy_s = transfer_sockets.read_busy_s() if due else 0.0
        now = time.monotonic()
        for connection, peer in due.items():
            peer.reported = peer.received
            try:
                _send_whole(connection, transfer_sockets.REPORT_FORMAT.pack(peer.received, self._total, now, busy_s))
            except OSError:
                self._close(connection)

    def _close(self, connection: socket.socket) -> None:
        self._strangers.pop(connection, None)
        self._peers.pop(connection, None)
        self._selector.unregister(connection)
        connection.close()


def _listen(address: str, port: int) -> socket.socket:
    if not address and socket.has_dualstack_ipv6():
        listener = socket.create_server(("", port), family=socket.AF_INET6, backlog=BACKLOG, dualstack_ipv6=True)
    else:
        listener = socket.create_server((address, port), backlog=BACKLOG)
    listener.setblocking(False)  # noqa: FBT003 - it takes no keywords
    return listener


def _send_whole(connection: socket.socket, data: bytes) -> None:
    """Send a short message. Raise OSError if it doesn't fit into the buffer, because then the sender doesn't read."""
    if connection.send(data) < len(data):
        raise ConnectionError
