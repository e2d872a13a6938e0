"""Run a daemon's periodic tasks in separate threads, so that no task blocks other tasks.

On Linux, each thread has its own niceness. These threads have a lower priority than the prober and the main thread.
"""

from __future__ import annotations

import os
import threading

from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.base.pod.pod_tasks import Task

NICENESS = 10


def lower_priority() -> None:
    """Lower the priority of the calling thread and the threads that it starts."""
    os.setpriority(os.PRIO_PROCESS, threading.get_native_id(), NICENESS)


class PeriodicTask(Task):
    """A task with a low priority. ``has_run`` is whether a run has ever reached its server."""

    expected_errors = (*Task.expected_errors, MeshkitError)
    has_run = False

    def repeat(self) -> None:
        """Lower the thread's priority, and run the task until it is stopped."""
        lower_priority()
        super().repeat()

    def publish(self, error: Exception | None) -> None:
        """Update ``has_run``."""
        self.has_run |= not isinstance(error, UnreachableError | ForbiddenError)
