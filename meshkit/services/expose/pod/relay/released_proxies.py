"""Call and serve the proxies of 0.4.0 during an update. They have no relay.

They open a TLS connection for each stream, and send its plain bytes. For a TCP port, an ALPN name stands for the port
and the caller, and TLS's close_notify is the end. ``PlainCall`` makes such a connection look like a lane to its stream.
It can't be exact, and the stream can't move.
"""

from __future__ import annotations

import hashlib
import os
import random
import re
import socket
from collections.abc import Callable
from typing import Protocol

from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.ciphers import Tls
from meshkit.services.expose.pod.relay.flows import FIRST_WINDOW
from meshkit.services.expose.pod.relay.frames import POSITIONS, Reason, Request
from meshkit.services.expose.pod.relay.lane_pools import Pool
from meshkit.services.expose.pod.relay.lanes import Lane, Rider
from meshkit.services.expose.pod.relay.relay_contract import ImportSettings, get_identity
from meshkit.services.expose.pod.relay.relay_state import RelayState
from meshkit.services.expose.pod.relay.serving_streams import Server

ANY_TCP_PORT = "mk"
OFFER = re.compile(rb"mk/[0-9a-f]{24}(?:/([0-9A-Za-z]))?")
"""With affinity, the first name ends with a character for the client's address."""

HANDSHAKE_S = 15.0


class NewStream(Rider, Protocol):
    """A calling stream that has not entered a lane."""

    def attach(self, lane: Lane) -> None:
        """Start on a lane."""

    def wait_again(self, pool: Pool) -> None:
        """Wait for a lane of a pool."""


def get_alpn(*words: str) -> str:
    """Return the ALPN name for a TCP port and its caller, or for the members of a ServiceExport."""
    return f"{ANY_TCP_PORT}/{hashlib.sha256(' '.join(words).encode()).hexdigest()[:24]}"


def is_tcp_call(first_record: bytes) -> bool:
    """Return whether a proxy of 0.4.0 calls a TCP port. Envoy itself takes its HTTP requests."""
    return OFFER.search(first_record) is not None


def serve(server: Server, connection: socket.socket, address: str, first_record: bytes) -> None:
    """Serve the call of a TCP port."""

    def start(call: PlainCall) -> None:
        identity = get_identity(call.cipher.peer)
        client = next((each[1].decode() for each in OFFER.finditer(first_record) if each[1]), "")
        key = next((key for key in server.targets if get_alpn(key, identity).encode() in first_record), "")
        server.open(call, Request(os.urandom(16), b"", 0, 0, 0, is_known=False, is_http=False, key=key, client=client))

    call = PlainCall(server.state, connection, server.state.credentials.accept(), address, start)
    call.set_timeout(HANDSHAKE_S)
    call.receive(memoryview(first_record))


def call(stream: NewStream, pool: Pool, port: ImportSettings, identity: str) -> None:
    """Start a stream. If the handshake fails, the stream waits for a lane again."""

    def start(lane: PlainCall) -> None:
        if lane.cipher.peer != pool.peer["spiffe_id"] or stream.flow.is_finished:
            lane.close()
            return
        lane.on_failure = None
        stream.attach(lane)
        stream.receive(frames.OPENED, b"")

    offers = [] if port["is_http"] else [get_alpn(port["key"], identity), ANY_TCP_PORT]
    if offers and port["group"]:
        offers.insert(0, get_alpn(port["group"]))
    host, number = random.choice(pool.peer["addresses"])  # noqa: S311 - no secret
    cipher = pool.state.credentials.dial(pool.peer["server_name"], offers)
    lane = PlainCall(pool.state, event_loop.connect((host, number)), cipher, host, start)
    lane.on_failure = lambda: stream.wait_again(pool)
    lane.set_timeout(pool.peer["timeout_s"])
    lane.flush()


class PlainCall(Lane):
    """Turns a stream's frames into plain bytes, and creates the frames that a relay would answer with."""

    def __init__(
        self,
        state: RelayState,
        connection: socket.socket,
        cipher: Tls,
        address: str,
        start: Callable[[PlainCall], None],
    ) -> None:
        super().__init__(state, connection, cipher, address)
        self.on_failure: Callable[[], None] | None = None
        self._tls = cipher
        self._on_start = start
        self._written = 0
        self._confirmed = 0
        self._read = 0
        self._limit = FIRST_WINDOW
        self._is_over = False

    def set_timeout(self, timeout_s: float) -> None:
        """Limit the time of the handshake."""
        self._timer.start(timeout_s)

    def send(self, kind: int, payload: bytes = b"") -> None:
        """Apply a frame of the stream."""
        if kind == frames.DATA:
            self._written += len(payload)
            self._tls.encrypt(payload)
        elif kind == frames.END:
            self._tls.end()
        elif kind == frames.CREDIT:
            self._limit = POSITIONS.unpack(payload)[1]
        elif kind in (frames.DONE, frames.RESET):
            self._is_over = True

    def flush(self) -> None:
        """Send what the socket takes. Answer the stream once that is everything."""
        super().flush()
        if not self.output.size and (self._is_over or self._written > self._confirmed):
            self._timer.start(0)

    def release(self) -> None:
        """Close, because the connection can carry no other stream."""
        super().release()
        self.close()

    def close(self) -> None:
        """Close, and end the stream."""
        if self.stream:
            self.stream.receive(frames.RESET, Reason.CUT.encode())
        super().close()

    def _start(self) -> None:
        self.is_ready = True
        self._on_start(self)

    def _receive_plain(self, plain: bytes) -> None:
        self._read += len(plain)
        if self.stream and plain:
            self.stream.receive(frames.DATA, plain)
        if self.stream and self._tls.has_ended:
            self.stream.receive(frames.END, b"")

    def _must_pause(self) -> bool:
        return self._tls.has_ended or self._read >= self._limit or super()._must_pause()

    def _check(self) -> None:
        if not self.stream:
            self.close()
        elif self._is_over and not self.output.size:
            self.stream.receive(frames.DONE, b"")
        elif not self.output.size:
            self._confirmed = self._written
            self.stream.receive(frames.CREDIT, POSITIONS.pack(self._written, self._written + FIRST_WINDOW))
            self.stream.advance()

    def _hear(self) -> None:
        """Do nothing, because only TCP's keepalive notices a loss."""

    def _receive_frame(self, kind: int, payload: bytes) -> None:
        """Do nothing, because the other proxy sends no frames."""

    def _forget(self) -> None:
        if self.on_failure:
            self.on_failure()
