"""Simulate time. A sleep in any thread advances the virtual clock without waiting."""

from __future__ import annotations

import heapq
import itertools
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

from meshkit.clusters.backends.clock import CancelledRunError

YIELD_S = 0.001
"""Real duration of each sleep, in seconds.

Without this pause, a polling thread could use up a whole timeout before other threads run.
"""

START = datetime(2026, 1, 1, 12, 0, 0, tzinfo=UTC)


class FakeClock:
    """``base.Clock`` that tests can advance and cancel. ``sleeps`` is the number of calls of ``sleep``."""

    def __init__(self, start: datetime = START) -> None:
        self._start = start
        self._seconds = 0.0
        self._lock = threading.RLock()
        self._hooks: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()
        self._cancelled = False
        self.sleeps = 0

    @property
    def slept_s(self) -> float:
        """Return the seconds since the start."""
        return self._seconds

    def now(self) -> datetime:
        return self._start + timedelta(seconds=self._seconds)

    def monotonic(self) -> float:
        return self._seconds

    def sleep(self, seconds: float) -> None:
        if self._cancelled:
            raise CancelledRunError("interrupted")
        self.sleeps += 1
        time.sleep(YIELD_S)
        self.advance(seconds)
        if self._cancelled:
            raise CancelledRunError("interrupted")

    def advance(self, seconds: float) -> None:
        """Advance the clock, and call the hooks that are due in this time."""
        with self._lock:
            end = self._seconds + max(seconds, 0.0)
            while self._hooks and self._hooks[0][0] <= end:
                due, _, hook = heapq.heappop(self._hooks)
                self._seconds = max(self._seconds, due)
                hook()
            self._seconds = max(self._seconds, end)

    def at(self, seconds: float, hook: Callable[[], None]) -> None:
        """Call ``hook`` this many seconds after the clock's start."""
        with self._lock:
            heapq.heappush(self._hooks, (seconds, next(self._order), hook))

    def cancel(self) -> None:
        self._cancelled = True
