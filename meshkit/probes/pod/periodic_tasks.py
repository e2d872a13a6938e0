"""Run a daemon's periodic tasks in separate threads, so that no task blocks other tasks.

On Linux, each thread has its own niceness. These threads have a lower priority than the prober and the main thread.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.pod.log import log_bug, log_event

FIRST_RETRY_S = 0.5
NICENESS = 10


def lower_priority() -> None:
    """Lower the priority of the calling thread and the threads that it starts."""
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICENESS)


class PeriodicTask:
    """Calls ``work`` repeatedly. ``work`` returns the seconds until the next call.

    If ``work`` fails, the next call follows soon, and further calls at growing intervals of at most ``most_s``.
    ``failure`` is the last error until ``work`` succeeds. ``has_run`` is whether a call has ever reached its server.
    """

    def __init__(self, name: str, work: Callable[[], float], most_s: float) -> None:
        self._name = name
        self._work = work
        self._most_s = most_s
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self.failure = ""
        self.failures = 0
        self.has_run = False

    def start(self) -> None:
        """Start a thread that calls ``work`` immediately."""
        self._thread.start()

    def stop(self) -> None:
        """Prevent further calls of ``work``. A call in progress continues until it returns or the process ends."""
        self._stop.set()

    def _run(self) -> None:
        lower_priority()
        wait_s = 0.0
        retry_s = FIRST_RETRY_S
        while not self._stop.wait(wait_s):
            try:
                wait_s = self._work()
                retry_s = FIRST_RETRY_S
            except MeshkitError as error:
                self._failed(error.message)
                self.has_run |= not isinstance(error, UnreachableError | ForbiddenError)
            except Exception as error:  # noqa: BLE001, invalid input must not end the thread
                self.has_run = True
                log_bug(self._name, error)
                self._failed(f"{type(error).__name__} in {self._name}")
            else:
                self.has_run = True
                self.failure = ""
                continue
            wait_s = min(retry_s, self._most_s)
            retry_s = min(retry_s * 2, self._most_s)

    def _failed(self, why: str) -> None:
        self.failure = why
        self.failures += 1
        log_event(f"{self._name}_failed", error=why)
