"""Log the events and failures of a program in a pod, as JSON lines on stderr and without secrets.

A failure is either expected or a bug. An expected one is a ``ProgramError``, whose text contains no secret, so the
program may log it. Any other exception can contain tokens, keys or request data. The log gets only its types and its
stack, and each stack at most once a minute. Never log bodies, headers or environment variables.
"""

from __future__ import annotations

import json
import sys
import threading
import time
import traceback
from collections.abc import Iterator
from typing import Any


class ProgramError(Exception):
    """A failure whose text contains no secret, so that the program may log it."""


class QueryError(ProgramError):
    """A request for a page has an invalid query parameter."""


class RequestError(ProgramError):
    """A request got no complete response. The cause is the error of the socket or of ``http.client``."""


class StatusError(ProgramError):
    """A server responded with an HTTP status that is not a success."""

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.status = status


MAX_FRAMES = 40
MAX_EXCEPTIONS = 10
"""The innermost frames of each exception, and the exceptions of a chain or a group, that the log shows."""

QUIET_S = 60.0
MAX_BUGS = 10
"""Within ``QUIET_S``, the log gets each stack once, and at most this many stacks."""


def log_event(name: str, **fields: Any) -> None:
    """Log an event with its fields."""
    line = json.dumps({"at": round(time.time(), 3), "event": name, **fields}, default=str)
    sys.stderr.write(f"{line}\n")
    sys.stderr.flush()


def format_bug(error: BaseException) -> str:
    """Return the types and frames of an exception, its causes and the members of groups, in the order of a traceback.

    Leave out messages, arguments, notes and variables, because they can contain tokens, keys or request data.
    """
    return "\n".join(_format_exception(error, set()))


def _format_exception(error: BaseException, seen: set[int]) -> Iterator[str]:
    if id(error) in seen or len(seen) >= MAX_EXCEPTIONS:
        yield "..."
        return
    seen.add(id(error))
    if error.__cause__ is not None:
        yield from _format_exception(error.__cause__, seen)
        yield "This caused:"
    elif error.__context__ is not None and not error.__suppress_context__:
        yield from _format_exception(error.__context__, seen)
        yield "While handling this:"
    frames = list(traceback.walk_tb(error.__traceback__))
    if len(frames) > MAX_FRAMES:
        yield "  ..."
    for frame, line in frames[-MAX_FRAMES:]:
        yield f"  {frame.f_code.co_filename}:{line} in {frame.f_code.co_name}"
    kind = type(error)
    yield f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    if isinstance(error, BaseExceptionGroup):
        for member in error.exceptions[:MAX_EXCEPTIONS]:
            yield "With the member:"
            yield from (f"  {text}" for text in _format_exception(member, seen))


class BugLog:
    """Logs bugs from any thread, and skips repetitions."""

    def __init__(self) -> None:
        self._lock = threading.RLock()  # the garbage collector can report a bug while its thread holds the lock
        self._logged_at: dict[str, float] = {}
        self._skipped = 0

    def add(self, task: str, error: BaseException) -> None:
        """Log the event ``bug``. Its field ``skipped`` counts the bugs that were not logged since the last event."""
        stack = format_bug(error)
        now = time.monotonic()
        with self._lock:
            self._logged_at = {each: at for each, at in self._logged_at.items() if now - at < QUIET_S}
            if stack in self._logged_at or len(self._logged_at) >= MAX_BUGS:
                self._skipped += 1
                return
            self._logged_at[stack] = now
            skipped = self._skipped
            self._skipped = 0
        log_event("bug", task=task, skipped=skipped, stack=stack.splitlines())


_BUGS = BugLog()


def log_bug(task: str, error: BaseException) -> None:
    """Log the stack of an unexpected exception, without values, unless it was logged recently."""
    _BUGS.add(task, error)


def log_uncaught_bugs() -> None:
    """Replace Python's reports of uncaught exceptions, which contain their messages, for the whole process."""
    sys.excepthook = lambda _kind, error, _traceback: _log_uncaught("main", error)
    threading.excepthook = lambda found: _log_uncaught(threading.current_thread().name, found.exc_value)
    sys.unraisablehook = lambda found: _log_uncaught("finalizer", found.exc_value)


def _log_uncaught(task: str, error: BaseException | None) -> None:
    if error is not None and not isinstance(error, SystemExit | KeyboardInterrupt):
        log_bug(task, error)
