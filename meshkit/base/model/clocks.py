"""Compare the clocks of clusters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

MAX_SKEW_S = 30.0
"""The largest difference between two clocks. It allows for slow responses, NTP and the seconds of Date headers."""


class Skew(NamedTuple):
    """The difference between the clocks of two clusters."""

    behind: str
    ahead: str
    seconds: float

    def __str__(self) -> str:
        return f"the clock of {self.behind} is {self.seconds:.0f} s behind that of {self.ahead}"


def is_skewed(difference_s: float) -> bool:
    """Return whether two clocks with this difference disagree."""
    return abs(difference_s) > MAX_SKEW_S


def find_skew(offsets_s: Mapping[str, float]) -> Skew | None:
    """Return the largest difference if it is too large. The offsets are by cluster, and from any one clock."""
    names = sorted(offsets_s, key=lambda name: offsets_s[name])
    seconds = offsets_s[names[-1]] - offsets_s[names[0]] if names else 0.0
    return Skew(names[0], names[-1], seconds) if is_skewed(seconds) else None
