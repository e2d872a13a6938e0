"""Measure how long this program had to wait for a CPU, so that a busy source doesn't pass for a slow server."""

from __future__ import annotations

import time

TICK_S = 0.1


class StallMeter:
    """Adds up the time by which a sleeping thread wakes up too late."""

    def __init__(self) -> None:
        self._state = (0.0, float("inf"))
        """The total so far, and the time after which the thread is late. One assignment changes both."""

    def run(self) -> None:
        """Measure forever."""
        while True:
            self._state = (self.read(), time.monotonic() + 2 * TICK_S)
            time.sleep(TICK_S)

    def read(self) -> float:
        """Return the total in seconds, including a stall from which the thread has not woken up yet."""
        total_s, due = self._state
        return total_s + max(time.monotonic() - due, 0)


METER = StallMeter()
