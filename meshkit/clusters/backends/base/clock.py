"""Define the protocol for the clock."""

from __future__ import annotations

from datetime import datetime
from typing import Protocol


class Clock(Protocol):
    """The clock for all times and sleeps in meshkit. Tests replace it with a fake clock."""

    def now(self) -> datetime:
        """Return the current time in UTC."""

    def monotonic(self) -> float:
        """Return monotonic time in seconds."""

    def sleep(self, seconds: float) -> None:
        """Sleep for ``seconds``. Raise an error as soon as the run is canceled."""

    def cancel(self) -> None:
        """Make every current and later sleep, in any thread, raise an error."""
