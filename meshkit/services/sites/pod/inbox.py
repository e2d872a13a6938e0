"""Let other threads run functions in the relay's thread. Lookups, HTTP proxies and the API server need threads."""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from meshkit.services.expose.pod.relay.event_loop import READABLE, Loop, Watch

T = TypeVar("T")
ASK_S = 5.0


class Inbox:
    """The functions that wait for the loop. Each has sent one byte, which wakes the loop up."""

    def __init__(self, loop: Loop) -> None:
        self._calls = queue.SimpleQueue[Callable[[], object]]()
        receiver, self._sender = socket.socketpair()
        self._watch = Watch(loop, receiver, self)
        self._watch.wait_for(READABLE)

    def post(self, call: Callable[[], object]) -> None:
        """Run a function in the loop's next turn."""
        self._calls.put(call)
        self._sender.send(b"\0")

    def ask(self, call: Callable[[], T]) -> T:
        """Return the result of a function. Raise TimeoutError if the loop hangs."""
        results = queue.SimpleQueue[T]()
        self.post(lambda: results.put(call()))
        with suppress(queue.Empty):
            return results.get(timeout=ASK_S)
        raise TimeoutError("the relay doesn't respond")

    def delegate(self, work: Callable[[], T], finish: Callable[[T], object]) -> None:
        """Run ``work`` in a new thread, and then pass its result to ``finish`` in the loop."""

        def run() -> None:
            result = work()
            self.post(lambda: finish(result))

        threading.Thread(target=run, daemon=True).start()

    def on_events(self, _events: int) -> None:
        """Run the next function."""
        self._watch.socket.recv(1)
        self._calls.get()()

    def close(self) -> None:
        """Stay open after a bug in one function."""
