"""Wait for descriptors with epoll on Linux, and with Python's selectors on other systems."""

from __future__ import annotations

import select
import selectors
import sys


class PortablePoller:
    """The part of ``select.epoll`` that the loop uses. On macOS, the selector uses kqueue."""

    ONE_SHOT = 1 << 30
    """Flag that ends a registration after its first event, like EPOLLONESHOT."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def close(self) -> None:
        """Close the selector."""
        self._selector.close()

    def register(self, descriptor: int, events: int) -> None:
        """Wait for events. Replace an earlier registration, which can be for a closed socket with the same number."""
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)
        self._selector.register(descriptor, events & ~self.ONE_SHOT, data=events)

    def modify(self, descriptor: int, events: int) -> None:
        """Wait for other events, or for the same events again."""
        self.register(descriptor, events)

    def unregister(self, descriptor: int) -> None:
        """Stop waiting for a descriptor."""
        self._selector.unregister(descriptor)

    def poll(self, timeout_s: float, limit: int) -> list[tuple[int, int]]:
        """Return at most ``limit`` ready descriptors with their events. Later calls return the remaining ones."""
        ready = self._selector.select(timeout_s)[:limit]
        for key, _ in ready:
            if key.data & self.ONE_SHOT:
                self._selector.unregister(key.fd)
        return [(key.fd, events) for key, events in ready]


if sys.platform == "linux":
    Poller = select.epoll
    READ_ONCE = select.EPOLLIN | select.EPOLLONESHOT
    WRITE_ONCE = select.EPOLLOUT | select.EPOLLONESHOT
    READ_ALWAYS = select.EPOLLIN | select.EPOLLERR
    WRITE_ALWAYS = select.EPOLLOUT
else:
    Poller = PortablePoller
    READ_ONCE = selectors.EVENT_READ | PortablePoller.ONE_SHOT
    WRITE_ONCE = selectors.EVENT_WRITE | PortablePoller.ONE_SHOT
    READ_ALWAYS = selectors.EVENT_READ
    WRITE_ALWAYS = selectors.EVENT_WRITE
