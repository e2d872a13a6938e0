"""Run work in threads without losing its exceptions."""

from __future__ import annotations

import logging
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, ParamSpec, Self, TypeVar

P = ParamSpec("P")
T = TypeVar("T")
log = logging.getLogger(__name__)


def report_unraised(error: BaseException) -> None:
    """Log an exception that no caller can receive, because the caller has ended or raises another one.

    Commands show it with ``--verbose``.
    """
    log.warning("a thread failed with %s", type(error).__name__, exc_info=error)


class Pool:
    """Threads for a ``with`` block. Its end waits for all calls, and raises the first exception of a call.

    If the block raises an exception itself, the calls' exceptions are only reported.
    """

    def __init__(self, size: int) -> None:
        self._executor = ThreadPoolExecutor(size)
        self._futures: list[Future[Any]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        self._executor.shutdown()
        errors = [error for each in self._futures if (error := each.exception()) and error is not raised]
        unraised = errors if raised else errors[1:]
        for error in unraised:
            report_unraised(error)
        if errors and not raised:
            raise errors[0]

    def submit(self, work: Callable[P, T], *arguments: P.args, **options: P.kwargs) -> Future[T]:
        """Start a call as soon as a thread is free."""
        future = self._executor.submit(work, *arguments, **options)
        self._futures.append(future)
        return future
