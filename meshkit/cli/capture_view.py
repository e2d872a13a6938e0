"""Show the progress and the result of ``meshkit capture``."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any, Self

import typer

from meshkit.base.compatibility.documents import add_old_fields
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Observer, Progress, ignore
from meshkit.cli import console, streams
from meshkit.diagnosis.capture.live.container import TASK
from meshkit.diagnosis.capture.session import Result


def show(result: Result, form: str, *, connections: bool) -> None:
    """Print the result of a capture as tables or as JSON."""
    from meshkit.report import capture_output

    if form == "json":
        console.print_json(add_old_fields("capture", capture_output.as_json(result)))
        return
    for table in capture_output.as_tables(result, connections=connections):
        console.print_table(*table)
    for line in capture_output.remarks(result):
        typer.echo(line)


def fail(failures: Sequence[MeshkitError]) -> None:
    """Raise the errors of a capture. Combine several errors into one."""
    if len(failures) == 1:
        raise failures[0]
    if failures:
        raise CombinedError(f"the capture ended with {len(failures)} errors", tuple(failures))


class View:
    """Show the result so far, as a table on a terminal or as progress events in a log."""

    def __init__(self, observe: Observer, scope: str) -> None:
        self._observe = observe
        self._scope = scope
        self._screen: Any = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._screen is not None:
            self._screen.stop()

    def __call__(self, result: Result, lasted_s: float) -> None:
        """Show the result so far. ``lasted_s`` is the duration of the capture in seconds."""
        if self._observe is ignore:
            return
        if sys.stderr.isatty():
            self._draw(result, lasted_s)
        else:
            from meshkit.report.capture_output import describe_progress

            self._observe(Progress(TASK, describe_progress(result, lasted_s), self._scope))

    def _draw(self, result: Result, lasted_s: float) -> None:
        from rich.console import Console
        from rich.live import Live

        from meshkit.report.capture_output import live as view

        shown = view(result, lasted_s)
        if self._screen is None:
            terminal = Console(file=streams.unfiltered(sys.stderr), no_color=console.settings.no_color, highlight=False)
            self._screen = Live(shown, console=terminal, transient=True, auto_refresh=False)
            self._screen.start()
        self._screen.update(shown, refresh=True)
