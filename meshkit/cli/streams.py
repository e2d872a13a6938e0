"""Filter everything that this process prints, so that no command or library has to remember it.

Names and servers' responses can contain escape sequences, with which a terminal would change its title, fill the
clipboard or hide text. Only meshkit's own colors and live views, and bytes written to ``buffer``, bypass the filter.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

import typer

from meshkit.base.redaction.control_characters import escape_controls
from meshkit.base.redaction.messages import redact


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
