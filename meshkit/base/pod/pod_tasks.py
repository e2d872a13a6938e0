"""Repeat a program's work in threads, retry it after errors, and report the errors."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Iterator

from meshkit.base.pod.log import ProgramError, log_bug, log_event
from meshkit.base.pod.prometheus import Labels, MetricFamily

FIRST_RETRY_S = 0.5

Work = Callable[[], float | Iterator[None] | None]
"""One run of a task. It may return the seconds until the next run. A watch instead yields after each success."""


class Task:
    """Runs ``work`` repeatedly with a pause, and logs each new failure and the recovery.

    After failures, the pause doubles from ``FIRST_RETRY_S`` up to ``max_retry_s``. That limit defaults to the usual
    pause, so that the backoff delays no recovery.
    """

    expected_errors: tuple[type[Exception], ...] = (ProgramError, OSError)
    """The errors whose texts contain no secrets. All others are bugs."""

    def __init__(self, name: str, work: Work, pause_s: float, *, max_retry_s: float | None = None) -> None:
        self.name = name
        self.failure = ""
        """The last error, until the work succeeds."""
        self.failures = 0
        self._work = work
        self._pause_s = pause_s
        self._max_retry_s = pause_s if max_retry_s is None else max_retry_s
        self._retry_s = FIRST_RETRY_S
        self._failing_since = 0.0
        self._stopped = threading.Event()

    def start(self) -> None:
        """Call ``repeat`` in a new thread."""
        threading.Thread(target=self.repeat, name=self.name, daemon=True).start()

    def stop(self) -> None:
        """Prevent further runs. A run in progress continues until it returns or the process ends."""
        self._stopped.set()

    def repeat(self) -> None:
        """Run the work at once, and again after each pause until the task is stopped."""
        while not self._stopped.is_set():
            self._stopped.wait(self.run_once())

    def run_once(self) -> float:
        """Run the work, and record its result. Return the seconds until the next run."""
        try:
            result = self._work()
            if isinstance(result, Iterator):
                for _ in result:
                    self._record(None)
                result = None
        except Exception as error:  # noqa: BLE001 - no task may end
            self._record(error)
            pause_s = min(self._retry_s, self._max_retry_s)
            self._retry_s = 2 * pause_s
            return pause_s
        self._record(None)
        return self._pause_s if result is None else result

    def get_lasting_failure(self, patience_s: float) -> str:
        """Return the last error if all runs have failed for this time, or else an empty string."""
        failure = self.failure
        return failure if time.monotonic() - self._failing_since >= patience_s else ""

    def publish(self, error: Exception | None, /) -> None:
        """Pass each result on to the program, after ``failure`` was updated. Subclasses can override this."""

    def _record(self, error: Exception | None) -> None:
        if error is None:
            if self.failure:
                log_event("task_works", task=self.name)
            self.failure = ""
            self._retry_s = FIRST_RETRY_S
        else:
            self._record_failure(error)
        self.publish(error)

    def _record_failure(self, error: Exception) -> None:
        failure = type(error).__name__
        if isinstance(error, self.expected_errors):
            failure = str(error) or failure
        else:
            log_bug(self.name, error)
        if not self.failure:
            self._failing_since = time.monotonic()
        if failure != self.failure:
            log_failure(self.name, failure)
        self.failure = failure
        self.failures += 1


def log_failure(task: str, text: str) -> None:
    """Log that a task has failed."""
    log_event("task_failed", task=task, error=text)


def count_failures(metric: str, tasks: Iterable[Task], labels: Labels = ()) -> MetricFamily:
    """Return a counter with the failed runs of each task."""
    points = [((*labels, ("task", task.name)), task.failures) for task in tasks]
    return MetricFamily(metric, "counter", "Failures of the program's periodic tasks.", points)
