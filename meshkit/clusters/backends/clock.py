"""Provide the system's clock with sleeps that can be canceled."""

from __future__ import annotations

import threading
import time
from datetime import UTC, datetime

from meshkit.base.errors import MeshkitError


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
