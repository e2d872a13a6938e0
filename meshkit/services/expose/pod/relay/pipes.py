"""Pass bytes between two sockets without reading them: to Envoy, or to the sibling that has a moving stream.

What a pipe carries has its own end markers, from TLS or HTTP. So a failure may look like an end here.
"""

from __future__ import annotations

import socket
from contextlib import suppress

from meshkit.services.expose.pod.relay import event_loop
from meshkit.services.expose.pod.relay.byte_queues import ByteQueue
from meshkit.services.expose.pod.relay.event_loop import READABLE, WRITABLE, Watch
from meshkit.services.expose.pod.relay.relay_state import RelayState

READ_BYTES = 64 << 10


def join(state: RelayState, client: socket.socket, server: socket.socket, first: bytes) -> None:
    """Connect two sockets until both have ended. The server gets ``first`` before the client's further bytes."""
    ends = (PipeEnd(state, client), PipeEnd(state, server))
    ends[0].other = ends[1]
    ends[1].other = ends[0]
    ends[1].queue.append(first)
    ends[1].on_events(WRITABLE)


class PipeEnd:
    """One of the two sockets, with the bytes that wait for it."""

    def __init__(self, state: RelayState, connection: socket.socket) -> None:
        self.other = self
        self.queue = ByteQueue()
        self._state = state
        self._watch = Watch(state.loop, connection, self)
        self._has_ended = False
        self._is_shut = False
        self._is_closed = False
        state.memory.add("", READ_BYTES)

    def on_events(self, events: int) -> None:
        """Read once, write to both sockets, and choose their events."""
        if events != WRITABLE and self._can_read():
            self._read()
        ends = (self, self.other)
        for end in ends:
            end._write()  # noqa: SLF001 - the same class
        if all(end._is_shut for end in ends):  # noqa: SLF001
            self.close()
            return
        for end in ends:
            end._choose_events()  # noqa: SLF001

    def close(self) -> None:
        """Close both sockets."""
        if not self._is_closed:
            self._is_closed = True
            self._watch.close()
            self._state.memory.add("", -READ_BYTES)
            self.other.close()

    def _can_read(self) -> bool:
        return not (self._has_ended or self.other.queue.size or self.other._is_shut)  # noqa: SLF001

    def _read(self) -> None:
        try:
            data = self._watch.socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
            self._stop_writing()
        self.other.queue.append(data)
        self._has_ended = not data

    def _write(self) -> None:
        try:
            if self.queue.size and not self._is_shut:
                self.queue.drop(event_loop.send(self._watch.socket, self.queue))
        except OSError:  # an answer may still wait in the socket
            self._stop_writing()
        if self.other._has_ended and not self.queue.size and not self._is_shut:  # noqa: SLF001
            self._stop_writing()

    def _stop_writing(self) -> None:
        self._is_shut = True
        self.queue.clear()
        with suppress(OSError):
            self._watch.socket.shutdown(socket.SHUT_WR)

    def _choose_events(self) -> None:
        events = (READABLE if self._can_read() else 0) | (WRITABLE if self.queue.size else 0)
        self._watch.wait_for(events or None)
