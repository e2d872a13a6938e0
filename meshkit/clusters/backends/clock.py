"""Define the clock for all times and sleeps, so that Ctrl-C can end each sleep and tests need not wait."""

from __future__ import annotations

import threading
import time
from datetime import UTC, datetime
from typing import Protocol

from meshkit.base.errors import MeshkitError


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


class CancelledRunError(MeshkitError):
    """The run was canceled, because the user pressed Ctrl-C."""


class SystemClock:
    """A clock with the system's time. ``cancel`` ends its sleeps."""

    def __init__(self) -> None:
        self._cancelled = threading.Event()

    def now(self) -> datetime:
        return datetime.now(UTC)

    def monotonic(self) -> float:
        return time.monotonic()

    def sleep(self, seconds: float) -> None:
        if self._cancelled.wait(seconds):
            raise CancelledRunError("interrupted")

    def cancel(self) -> None:
        self._cancelled.set()
