"""Run operations for a Python program, without the terminal and without changing the environment."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from meshkit.base.errors import CombinedError, MeshkitError, UsageError
from meshkit.base.events import Event, Observer, Progress, complete_note
from meshkit.base.files.inputs import read_passphrase
from meshkit.base.process import invocation
from meshkit.base.process.invocation import Invocation
from meshkit.base.redaction import escape_controls, redact
from meshkit.mesh.federation.caller import Caller


@contextmanager
def attend(
    settings: Invocation,
    observe: Observer,
    confirm: Callable[[str], bool] | None,
    passphrase: bytes | None,
    timeout_s: float,
) -> Iterator[Caller]:
    """Yield the caller of an operation. Clean its events and errors, as the command line does when it prints them."""
    turn = threading.RLock()

    def report(event: Event) -> None:
        texts: dict[str, Any] = {k: _clean(v) for k, v in vars(complete_note(event)).items() if isinstance(v, str)}
        if not isinstance(event, Progress) or event.text:
            with turn:
                observe(replace(event, **texts))

    def ask(question: str) -> None:
        if confirm and not confirm(question):
            raise MeshkitError("canceled")

    def refuse() -> bytes:
        raise UsageError("the backup needs a passphrase", hint="pass the argument passphrase")

    with invocation.use(replace(settings)):
        try:
            yield Caller(
                observe=report,
                confirm=ask,
                ask_passphrase=refuse,
                passphrase=passphrase or read_passphrase(None, os.environ),
                timeout_s=timeout_s,
            )
        except MeshkitError as error:
            _prepare(error)
            raise


def _prepare(error: MeshkitError) -> None:
    """Put the hint into an error's traceback, and keep the exceptions of libraries out, which can quote secrets."""
    error.__cause__ = error.__context__ = None
    error.text = _clean(error.text)
    error.hint = _clean(invocation.complete_hint(error.hint))
    error.args = (error.text,)
    notes = [error.detail, *map(invocation.complete_hint, getattr(error, "__notes__", ()))]
    if isinstance(error, CombinedError):
        for part in error.errors:
            _prepare(part)
            notes += [f"- {part.message}", *part.__notes__]
    error.__notes__ = [_clean(note) for note in (*notes, error.hint and f"hint: {error.hint}") if note]


def _clean(text: str) -> str:
    return escape_controls(redact(text))
