"""Limit how fast probes with TLS start.

A handshake takes as much CPU time as dozens of TCP probes, and that work comes a round trip after the start. If too
many probes started together, they would wait for each other until they time out, although their targets are healthy.
"""

from __future__ import annotations

SHARE = 0.5
"""Maximum share of the time for handshakes. The other steps of these probes, and all other probes, need the rest."""

BURST_S = 0.2
"""Seconds by which starts may be ahead of the steady rate."""

FIRST_COST_S = 0.003
"""Expected seconds of work for a handshake, until one is measured."""

MAX_COST_S = 0.05
"""The most that one probe counts, so that a paused process doesn't slow down later starts."""

WEIGHT = 1 / 16
"""Weight of the newest probe in the moving average of costs."""

MAX_PAUSE_S = MAX_COST_S / SHARE
"""Maximum seconds that one start delays the next."""


class HandshakeBudget:
    """A token bucket whose rate follows the measured cost of handshakes. ``next_start`` is monotonic time."""

    def __init__(self) -> None:
        self._cost_s = FIRST_COST_S
        self.next_start = 0.0

    def reserve(self, now: float) -> None:
        """Count the start of a probe."""
        self.next_start = max(self.next_start, now - BURST_S) + self._cost_s / SHARE

    def add_cost(self, work_s: float) -> None:
        """Update the expected cost with the work for one probe's handshakes."""
        self._cost_s += WEIGHT * (min(work_s, MAX_COST_S) - self._cost_s)
