"""Make several calls at the same time, so that an unreachable cluster doesn't delay requests to other clusters.

The calls run in daemon threads. So a server that hangs doesn't delay the end of a command that has already printed its
result.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Hashable, Mapping, Sequence
from time import monotonic
from typing import Any, TypeVar

from meshkit.errors import DeadlineError, MeshkitError, UnreachableError

K = TypeVar("K", bound=Hashable)
Call = Callable[[], Any]
POLL_S = 0.5


class NoResponseError(UnreachableError, DeadlineError):
    """A call did not end before the deadline."""


def call_all(
    calls: Mapping[K, Call | Sequence[Call]], timeout_s: float | None = None, *, cancel: Call | None = None
) -> tuple[dict[K, Any], dict[K, MeshkitError]]:
    """Make all calls, and return the results and errors. Calls that miss the deadline get a NoResponseError.

    A call can be a sequence of alternatives, such as the same request to several servers. Then the first alternative in
    the sequence that succeeds provides the result. Exceptions other than MeshkitError are raised. If ``cancel`` is
    given, it is called after Ctrl-C to end the calls early, and exceptions are raised only after all calls have ended.
    """
    running = {key: _RunningCall((call,) if callable(call) else call) for key, call in calls.items()}
    changed = threading.Condition()
    threads = [
        threading.Thread(target=call.run, args=(number, changed), name=f"call: {key}", daemon=True)
        for key, call in running.items()
        for number in range(len(call.alternatives))
    ]

    def has_ended() -> bool:
        for call in running.values():
            call.raise_bug()
        return all(call.has_ended for call in running.values())

    try:
        for thread in threads:
            thread.start()
        with changed:
            _wait_for(changed, has_ended, timeout_s)
            results = {key: call.get_result() for key, call in running.items() if call.results}
            errors = {key: call.get_error(timeout_s) for key, call in running.items() if not call.results}
    except BaseException as error:
        if cancel:
            if isinstance(error, KeyboardInterrupt):
                cancel()
            for thread in threads:
                while thread.is_alive():
                    thread.join(POLL_S)
        raise
    return results, errors


def _wait_for(changed: threading.Condition, condition: Callable[[], bool], timeout_s: float | None) -> None:
    """Wait in short steps, because Ctrl-C does not interrupt a wait if another thread receives the signal."""
    end = math.inf if timeout_s is None else monotonic() + timeout_s
    while not condition() and (remaining_s := end - monotonic()) > 0:
        changed.wait(min(remaining_s, POLL_S))


class _RunningCall:
    """The alternatives of a call. ``results`` and ``errors`` contain the alternatives' outcomes by index."""

    def __init__(self, alternatives: Sequence[Call]) -> None:
        self.alternatives = alternatives
        self.results: dict[int, Any] = {}
        self.errors: dict[int, MeshkitError] = {}
        self._bug: BaseException | None = None

    def run(self, number: int, changed: threading.Condition) -> None:
        results, errors, bug = {}, {}, None
        try:
            results[number] = self.alternatives[number]()
        except MeshkitError as error:
            errors[number] = error
        except BaseException as error:  # noqa: BLE001 - raise_bug raises it
            bug = error
        with changed:
            self.results |= results
            self.errors |= errors
            self._bug = bug or self._bug
            changed.notify()

    @property
    def has_ended(self) -> bool:
        """Return whether the call's result is final, even if some alternatives are still running."""
        remaining = (number for number in range(len(self.alternatives)) if number not in self.errors)
        return next((number in self.results for number in remaining), True)

    def raise_bug(self) -> None:
        """Raise the exception of an alternative that failed with an exception other than MeshkitError."""
        if self._bug:
            raise self._bug

    def get_result(self) -> Any:
        return self.results[min(self.results)]

    def get_error(self, timeout_s: float | None) -> MeshkitError:
        if self.errors:
            return self.errors[min(self.errors)]
        return NoResponseError(f"no response within {round(timeout_s or 0, 1):g} s")
