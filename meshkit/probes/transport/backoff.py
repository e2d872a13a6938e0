"""Wait longer after each failure of something that costs a target or the prober."""

from __future__ import annotations

from dataclasses import dataclass

MAX_S = 3600.0


@dataclass
class Backoff:
    """A pause that doubles up to an hour. ``until`` is monotonic time."""

    first_s: float
    length_s: float = 0.0
    until: float = 0.0

    def extend(self, begin: float) -> float:
        """Start the next, longer pause, and return its end."""
        self.length_s = min(2 * self.length_s, MAX_S) or self.first_s
        self.until = begin + self.length_s
        return self.until

    def reset(self) -> None:
        """End the pause. The next one is the shortest."""
        self.length_s = 0.0
        self.until = 0.0
