"""Wait for sockets and timers in one thread, and create the relay's sockets.

asyncio's transports hide the difference between an end and a reset, and cost several times the CPU time per message.
A bug in a handler closes only that handler.
"""

from __future__ import annotations

import heapq
import itertools
import select
import socket
import struct
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from meshkit.base.pod.log import log_bug
from meshkit.services.expose.pod.relay.byte_queues import ByteQueue
from meshkit.services.expose.pod.relay.relay_contract import (
    KEEPALIVE_IDLE_S,
    KEEPALIVE_INTERVAL_S,
    KEEPALIVE_PROBES,
    RECEIVE_BYTES,
    UNSENT_BYTES,
)

READABLE = select.POLLIN
WRITABLE = select.POLLOUT
FAILED = select.POLLERR
HUNG_UP = select.POLLHUP
"""epoll has the values of poll. It reports the last two even to a handler that waits for nothing."""

Address = tuple[str, int]


class Handler(Protocol):
    """The owner of a socket."""

    def on_events(self, events: int) -> None:
        """Do a limited amount of work, so that a flood delays no other socket."""

    def close(self) -> None:
        """Close the socket, and end whatever depends on it."""


class Loop:
    """The sockets and timers of the process. ``now`` is the monotonic time at which the current turn began."""

    def __init__(self) -> None:
        self.now = time.monotonic()
        self.poller = select.epoll()
        self.handlers: dict[int, Handler] = {}
        self.left: set[int] = set()
        """The descriptors that handlers have given up in this turn. A new socket must not get their events."""
        self.timers: list[list[Any]] = []
        """A heap of lists with the due time, a number, and the timer or None."""
        self.numbers = itertools.count()

    def run_once(self) -> None:
        """Wait for events, and handle them. Timers come last, so that a busy relay misses no answer."""
        timers = self.timers
        found = self.poller.poll(max(timers[0][0] - time.monotonic(), 0) if timers else -1)
        self.now = time.monotonic()
        self.left.clear()
        for descriptor, events in found:
            if descriptor not in self.left:
                handler = self.handlers[descriptor]
                try:
                    handler.on_events(events)
                except Exception as error:  # noqa: BLE001 - one connection must not end all others
                    log_bug("relay", error)
                    handler.close()
        while timers and (timers[0][0] <= self.now or not timers[0][2]):
            if timer := heapq.heappop(timers)[2]:
                timer.fire()


class Timer:
    """Calls a function once, at the earliest of the times that were asked for."""

    __slots__ = ("_entry", "_function", "_loop")

    def __init__(self, loop: Loop, function: Callable[[], None]) -> None:
        self._loop = loop
        self._function: Callable[[], None] | None = function
        self._entry: list[Any] | None = None

    def start(self, delay_s: float) -> None:
        """Call the function after a delay, unless it is due sooner."""
        due = self._loop.now + delay_s
        if self._entry:
            if self._entry[0] <= due:
                return
            self._entry[2] = None
        self._entry = [due, next(self._loop.numbers), self]
        heapq.heappush(self._loop.timers, self._entry)

    def close(self) -> None:
        """Never call the function again. Drop it too, so that its owner needs no garbage collection."""
        self._function = None
        if self._entry:
            self._entry[2] = None

    def fire(self) -> None:
        """Call the function now."""
        self._entry = None
        try:
            if self._function:
                self._function()
        except Exception as error:  # noqa: BLE001 - one connection must not end all others
            log_bug("relay", error)


class Watch:
    """A socket whose events go to a handler."""

    __slots__ = ("_descriptor", "_events", "_loop", "socket")

    def __init__(self, loop: Loop, connection: socket.socket, handler: Handler) -> None:
        self.socket = connection
        self._loop = loop
        self._descriptor = connection.fileno()
        self._events: int | None = None
        loop.handlers[self._descriptor] = handler

    def wait_for(self, events: int | None) -> None:
        """Choose the events. With None, not even a failure is one."""
        if events == self._events:
            return
        if events is None:
            self._loop.poller.unregister(self._descriptor)
        elif self._events is None:
            self._loop.poller.register(self._descriptor, events)
        else:
            self._loop.poller.modify(self._descriptor, events)
        self._events = events

    def release(self) -> socket.socket:
        """Return the socket for another handler."""
        self.wait_for(None)
        self._leave()
        return self.socket

    def close(self) -> None:
        """Close the socket."""
        self._leave()
        self.socket.close()

    def _leave(self) -> None:
        del self._loop.handlers[self._descriptor]
        self._loop.left.add(self._descriptor)


MAX_PARTS = 64


def send(connection: socket.socket, queue: ByteQueue) -> int:
    """Send the start of a queue, and return the number of bytes. Raise OSError if the connection has failed."""
    try:
        if len(queue.parts) == 1:
            return connection.send(queue.parts[0])
        return connection.sendmsg(itertools.islice(queue.parts, MAX_PARTS))
    except BlockingIOError:
        return 0


ABORTIVE = struct.pack("ii", 1, 0)
GRACEFUL = struct.pack("ii", 0, 0)
"""The values of SO_LINGER with which closing a socket sends a reset, or a FIN."""

TCP_KEEPIDLE = 4
TCP_NOTSENT_LOWAT = 25
"""Linux's numbers. Some builds of Python lack the names."""

TCP_OPTIONS = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    (socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, TCP_KEEPIDLE, KEEPALIVE_IDLE_S),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, KEEPALIVE_PROBES),
)


def create_socket(address: Address | str, linger: bytes = GRACEFUL, *, is_distant: bool = False) -> socket.socket:
    """Return a socket that doesn't block, for a TCP address or for the path of a Unix socket."""
    kind = socket.SOCK_STREAM | socket.SOCK_NONBLOCK
    if isinstance(address, str):
        return socket.socket(socket.AF_UNIX, kind)
    connection = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET, kind)
    for option in TCP_OPTIONS:
        connection.setsockopt(*option)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
    if not is_distant:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
    return connection


def create_placeholder() -> socket.socket:
    """Return a socket that never connects. Nothing must wait for its events."""
    return create_socket("")


def connect(address: Address | str) -> socket.socket:
    """Return a socket that is connecting. If that fails, its first event and call show it."""
    connection = create_socket(address)
    connection.connect_ex(address)
    return connection


BACKLOG = 4096
ACCEPTS = 8
"""The connections that a listener accepts in one turn."""

EXHAUSTED_S = 0.1


class Listener:
    """Passes each new connection to a function, with the address of its client. Connections inherit ``linger``."""

    def __init__(
        self, loop: Loop, address: Address | str, accept: Callable[[socket.socket, str], None], linger: bytes = GRACEFUL
    ) -> None:
        """Raise OSError if the address is in use."""
        self._path = address if isinstance(address, str) else ""
        self.accept = accept
        self._remove_file()
        connection = create_socket(address, linger)
        try:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            connection.bind(address)
            connection.listen(BACKLOG)
        except OSError:
            connection.close()
            raise
        self._watch = Watch(loop, connection, self)
        self._watch.wait_for(READABLE)
        self._timer = Timer(loop, lambda: self._watch.wait_for(READABLE))

    def on_events(self, _events: int) -> None:
        """Accept the waiting connections."""
        with suppress(BlockingIOError, ConnectionError):
            for _ in range(ACCEPTS):
                connection, address = self._watch.socket.accept()
                connection.setblocking(False)  # noqa: FBT003 - the method has no keyword
                self.accept(connection, address[0] if address else "")

    def close(self) -> None:
        """Pause after a failure, such as a lack of file descriptors. Only ``remove`` ends a listener."""
        self._watch.wait_for(None)
        self._timer.start(EXHAUSTED_S)

    def remove(self) -> None:
        """Stop listening. Accepted connections stay open."""
        self._timer.close()
        self._watch.close()
        self._remove_file()

    def _remove_file(self) -> None:
        if self._path:
            Path(self._path).unlink(missing_ok=True)
