"""Describe exceptions, warnings and log records of libraries by their type and place, without their text.

Libraries quote their input, such as a whole kubeconfig. No redaction can find the secrets in a file that was damaged
before meshkit could read them.
"""

from __future__ import annotations

import logging
import sys
import threading
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from meshkit.base.errors import MeshkitError


def format_traceback(error: BaseException) -> str:
    """Return the stack traces of an exception and its causes. Only meshkit's errors have their text."""
    chain: list[BaseException] = []
    cause: BaseException | None = error
    while cause is not None and cause not in chain:
        chain.append(cause)
        cause = cause.__cause__ or (None if cause.__suppress_context__ else cause.__context__)
    return "\n\nThis caused:\n\n".join(map(_format_exception, reversed(chain)))


def _format_exception(error: BaseException) -> str:
    frames = "".join(traceback.format_tb(error.__traceback__))
    name = f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins.")
    text = f": {error.message}" if isinstance(error, MeshkitError) else ""
    number = f" (errno {error.errno})" if isinstance(error, OSError) and isinstance(error.errno, int) else ""
    return f"Traceback (most recent call last):\n{frames}{name}{text}{number}"


class _Handler(logging.Handler):
    def __init__(self, note: Callable[[str], None]) -> None:
        super().__init__(logging.WARNING)
        self._note = note

    def emit(self, record: logging.LogRecord) -> None:
        text = f"{record.name} logged a message of level {record.levelname} at {record.pathname}:{record.lineno}"
        error = record.exc_info[1] if record.exc_info else None
        self._note(f"{text}:\n{format_traceback(error)}" if error else text)


@contextmanager
def intercept(note: Callable[[str], None], fail: Callable[[BaseException], None]) -> Iterator[None]:
    """Take over what Python would print. Pass uncaught exceptions of threads to ``fail``, and the rest to ``note``."""

    def warn(message: object, category: type[Warning], filename: str, lineno: int, *_: Any, **__: Any) -> None:
        del message
        note(f"{category.__name__} at {filename}:{lineno}")

    def end_thread(failure: threading.ExceptHookArgs) -> None:
        if failure.exc_value and not isinstance(failure.exc_value, SystemExit):
            fail(failure.exc_value)

    def ignore(failure: sys.UnraisableHookArgs) -> None:
        if failure.exc_value:
            note(f"ignored an exception:\n{format_traceback(failure.exc_value)}")

    handler = _Handler(note)
    before = (warnings.showwarning, threading.excepthook, sys.unraisablehook)
    warnings.showwarning = warn
    threading.excepthook = end_thread
    sys.unraisablehook = ignore
    logging.root.addHandler(handler)
    try:
        yield
    finally:
        logging.root.removeHandler(handler)
        warnings.showwarning, threading.excepthook, sys.unraisablehook = before
