"""Wait for conditions until a deadline, or until the user presses Ctrl-C."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from meshkit.base.errors import DeadlineError, MeshkitError

POLL_S = 0.1

_interrupted = threading.Event()


def interrupt() -> None:
    """End all calls of ``wait_until`` in all threads. Ctrl-C alone interrupts only the main thread."""
    _interrupted.set()


def wait_until(
    condition: Callable[[], bool], timeout_s: float, what: str, *, hint: str = "", poll_s: float = POLL_S
) -> None:
    """Wait until ``condition`` returns True. Raise DeadlineError after the timeout, with ``what`` in the message."""
    end = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= end:
            raise DeadlineError(f"timed out after {timeout_s:g} s while waiting for {what}", hint=hint)
        if _interrupted.wait(poll_s):
            raise MeshkitError(f"interrupted while waiting for {what}")
