"""Move frames between a lane's socket and its stream. ``calling_lanes`` and ``mesh_port`` add the two sides' parts.

A lane never half-closes, so it doesn't matter what gateways do with ends. It is always read, unless memory is tight.
"""

from __future__ import annotations

import socket
import ssl
from abc import ABC, abstractmethod
from typing import Protocol

from meshkit.base.pod.log import log_event
from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.ciphers import RECORD_BYTES, Cipher
from meshkit.services.expose.pod.relay.event_loop import READABLE, WRITABLE, Timer, Watch
from meshkit.services.expose.pod.relay.flows import Flow
from meshkit.services.expose.pod.relay.frames import FrameParser, ProtocolError, Reason
from meshkit.services.expose.pod.relay.relay_state import RelayState

BUFFER = memoryview(bytearray(256 << 10))
LANE_BYTES = 80 << 10
"""The memory of a TLS connection with its buffers."""

MAX_AGE_S = 3600.0
"""The age by which a caller replaces a free lane, so that both certificates are verified again."""

PING_S = 30.0
"""The longest silence before a caller's ping. It keeps the lane in the tables of NATs and load balancers."""

PAUSED_S = 1.0
"""The pause between the signs of life of a lane that isn't read."""

PROMPT_BYTES = 64 << 10
"""While memory is short, a stream keeps only this much. So a ping follows, which the other relay confirms at once."""


class Rider(Protocol):
    """A stream, as its lane uses it."""

    @property
    def flow(self) -> Flow:
        """Return the stream's state."""

    @property
    def is_overfull(self) -> bool:
        """Return whether the lane must not be read, to save memory."""

    def receive(self, kind: int, payload: bytes) -> None:
        """Apply a frame, or raise ProtocolError."""

    def advance(self) -> None:
        """Do what the latest frames and the room in the lane allow."""

    def lose_lane(self) -> None:
        """Continue without the lane, which has closed."""

    def give_up(self, reason: Reason) -> None:
        """End without the other relay's answer."""


class Lane(ABC):
    """One connection to another relay. ``address`` is the next hop's, which is usually a gateway."""

    def __init__(self, state: RelayState, connection: socket.socket, cipher: Cipher, address: str) -> None:
        self.cipher = cipher
        self.output = cipher.output
        self.address = address
        self.stream: Rider | None = None
        self.is_ready = False
        self.is_closed = False
        self.tls_error = ""
        """OpenSSL's name for the failure that has closed the lane."""
        self.born_at = state.loop.now
        self._state = state
        self._loop = state.loop
        self._watch = Watch(state.loop, connection, self)
        self._parser = FrameParser()
        self._timer = Timer(state.loop, self._on_timer)
        self._is_paused = False
        self._unprompted = 0
        self._owner = ""
        state.memory.add(self._owner, LANE_BYTES)

    def use_socket(self, connection: socket.socket, address: str) -> None:
        """Replace the socket of ``event_loop.create_placeholder``, with which the lane has waited for this one."""
        if self.is_closed:
            connection.close()
            return
        self._watch.close()
        self._watch = Watch(self._loop, connection, self)
        self.address = address
        self.flush()

    def send(self, kind: int, payload: bytes = b"") -> None:
        """Add a frame to the output. ``flush`` sends it."""
        frame = frames.encode(kind, payload)
        self._unprompted += len(payload)
        if self._unprompted >= PROMPT_BYTES and self._state.memory.is_busy:
            self._unprompted = 0
            frame += frames.encode(frames.PING)
        self.cipher.encrypt(frame)

    def flush(self) -> None:
        """Send what the socket takes, and choose the events to wait for."""
        if self.is_closed:
            return
        self._write()
        self._is_paused = self._must_pause()
        if self._is_paused:
            self._timer.start(PAUSED_S)
        self._watch.wait_for((0 if self._is_paused else READABLE) | (WRITABLE if self.output.size else 0))

    def on_events(self, events: int) -> None:
        """Read once, and continue the stream."""
        if events == WRITABLE:
            self._continue()
            return
        memory = self._state.memory
        size = RECORD_BYTES if memory.used_bytes > memory.full_bytes else len(BUFFER)
        try:
            count = self._watch.socket.recv_into(BUFFER, size)
        except BlockingIOError:
            return
        except OSError:
            count = 0
        if count:
            self.receive(BUFFER[:count])
        else:
            self.close()

    def receive(self, data: memoryview) -> None:
        """Apply bytes from the socket."""
        try:
            plain = self.cipher.decrypt(data)
            if self.cipher.peer and not self.is_ready:
                self._start()
            if self.is_ready and not self.is_closed:
                self._receive_plain(plain)
        except ssl.SSLError as error:
            self.tls_error = error.reason
            self.close()
        except ProtocolError as error:
            log_event("protocol_error", peer=self.cipher.peer, error=str(error))
            if self.stream:
                self.stream.give_up(Reason.CUT)
            self.close()
        else:
            self._continue()

    def release(self) -> None:
        """Become free, because the stream is finished."""
        self.stream = None

    def close(self) -> None:
        """Send the last frames or TLS's alert if that is possible at once, and close."""
        if self.is_closed:
            return
        self._write()
        self.is_closed = True
        self._timer.close()
        self._watch.close()
        self._state.memory.add(self._owner, -LANE_BYTES)
        self._forget()
        if stream := self.stream:
            self.stream = None
            stream.lose_lane()

    def _receive_plain(self, plain: bytes) -> None:
        self._hear()
        for kind, payload in self._parser.parse(plain):
            if kind == frames.PING:
                self._show_life()
            elif self.stream and frames.OPEN < kind < frames.HELLO:
                self.stream.receive(kind, payload)
            elif kind != frames.PONG:
                self._receive_frame(kind, payload)
            if self.is_closed:
                return
        if self.cipher.has_ended:
            self.close()

    def _continue(self) -> None:
        if self.stream:
            self.stream.advance()
        else:
            self.flush()

    def _write(self) -> None:
        try:
            if self.output.size:
                self.output.drop(event_loop.send(self._watch.socket, self.output))
        except OSError:  # frames may still wait in the socket, so only the reader closes the lane
            self.output.clear()

    def _must_pause(self) -> bool:
        return self.stream is not None and self.stream.is_overfull

    def _show_life(self) -> None:
        if self.output.size:  # a peer that never reads must not fill the memory
            return
        if self.stream and self.stream.flow.needs_confirmation:
            self.stream.flow.confirm()
        self.send(frames.PONG)

    def _on_timer(self) -> None:
        if self._is_paused:  # the other relay's frames and pings wait in the socket
            self._hear()
            self._show_life()
            self.flush()
        self._check()

    @abstractmethod
    def _start(self) -> None:
        """Set ``is_ready`` after the handshake, or close the lane."""

    @abstractmethod
    def _hear(self) -> None:
        """Note that the other relay has sent something."""

    @abstractmethod
    def _receive_frame(self, kind: int, payload: bytes) -> None:
        """Apply a frame that is not for the current stream, or raise ProtocolError."""

    @abstractmethod
    def _check(self) -> None:
        """Act on the deadlines that have passed, and start the timer for the next one."""

    @abstractmethod
    def _forget(self) -> None:
        """Remove the closed lane from its owner."""
