"""Convert latencies to colors, and times to text."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime

from meshkit.report.formatting import NOTHING

STEPS = 7
"""Number of latency colors in style.css."""
MIN_SPAN = 1.5
"""Minimum ratio between the ends of a scale, so that noise does not look like a difference."""


@dataclass(frozen=True)
class Scale:
    """A logarithmic scale of latencies in seconds, from ``low`` to ``high``. Both limits are positive."""

    low: float
    high: float

    @classmethod
    def over(cls, values: Iterable[float]) -> Scale:
        """Return a scale that contains all positive values. ``high`` is at least MIN_SPAN times ``low``."""
        known = [value for value in values if value > 0] or [1.0]
        middle = math.sqrt(min(known) * max(known))
        return cls(min(*known, middle / math.sqrt(MIN_SPAN)), max(*known, middle * math.sqrt(MIN_SPAN)))

    def step(self, value: float) -> int:
        """Return the index of a value's color."""
        share = math.log(max(value, self.low) / self.low) / math.log(self.high / self.low)
        return min(int(share * STEPS), STEPS - 1)

    def edges(self) -> list[float]:
        """Return the lowest value of each color."""
        return [self.low * (self.high / self.low) ** (i / STEPS) for i in range(STEPS)]


def format_milliseconds(seconds: float | None) -> str:
    """Return seconds as milliseconds without a unit, such as ``1.25``, ``70.4`` or ``215``."""
    if seconds is None:
        return NOTHING
    value = seconds * 1e3
    if value < 9.995:  # noqa: PLR2004 - below 10 after rounding
        return f"{value:.2f}"
    if value < 99.95:  # noqa: PLR2004 - below 100 after rounding
        return f"{value:.1f}"
    return f"{value:.0f}"


def format_clock(at: float) -> str:
    """Return a Unix time as text in UTC without the year, such as ``31 Jan, 12:00:00``."""
    return f"{datetime.fromtimestamp(at, UTC):%-d %b, %H:%M:%S}"


def format_date(at: float) -> str:
    """Return the date of a Unix time in UTC, such as ``31 Jan 2026``."""
    return f"{datetime.fromtimestamp(at, UTC):%-d %b %Y}"
