"""Filter everything that this process prints, so that no command or library has to remember it.

Names and servers' responses can contain escape sequences, with which a terminal would change its title, fill the
clipboard or hide text. Only meshkit's own colors and live views, and bytes written to ``buffer``, bypass the filter.

Libraries quote their input, such as a whole kubeconfig. No redaction can find the secrets in a file that was damaged
before meshkit could read them. So their exceptions, warnings and log records appear only with their type and place.
"""

from __future__ import annotations

import logging
import sys
import threading
import traceback
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

import typer

from meshkit.base.errors import MeshkitError
from meshkit.base.redaction import escape_controls, redact


class _Filter:
    """A text stream that changes each text before it passes the text on."""

    def __init__(self, stream: TextIO, change: Callable[[str], str]) -> None:
        self.stream = stream
        self._change = change

    def write(self, text: str) -> int:
        self.stream.write(self._change(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.stream, name)


def clean(text: str) -> str:
    """Return a message without secrets and control characters."""
    return escape_controls(redact(text))


@contextmanager
def filtered() -> Iterator[None]:
    """Escape control characters on stdout and stderr, and redact stderr.

    stdout is not redacted, because data such as Helm values must stay exact. The errors in it are redacted already.
    """
    # Typer would bypass a stream that is set to ASCII, so filter the stream that Typer uses instead.
    out = sys.stdout and _Filter(typer.get_text_stream("stdout", errors=None), escape_controls)
    err = sys.stderr and _Filter(typer.get_text_stream("stderr", errors=None), clean)
    with redirect_stdout(cast("TextIO", out)), redirect_stderr(cast("TextIO", err)):
        yield


def unfiltered(stream: TextIO) -> TextIO:
    """Return the stream behind the filter, for text that was cleaned before it got its colors."""
    return stream.stream if isinstance(stream, _Filter) else stream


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
