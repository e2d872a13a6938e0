"""Show work in progress in the last line of a terminal."""

from __future__ import annotations

import sys

from rich.console import Console
from rich.progress_bar import ProgressBar
from rich.status import Status
from rich.table import Table
from rich.text import Text

from meshkit.base.events import Event, Finished, Message, Note, Progress, Started, TaskFailed, complete_note
from meshkit.base.redaction import escape_line
from meshkit.cli import output_filter

BAR_WIDTH = 30


class StatusLine:
    """The last line of the terminal, which shows the current task of each cluster."""

    def __init__(self, *, color: bool) -> None:
        console = Console(file=output_filter.unfiltered(sys.stderr), no_color=not color, highlight=False)
        self._status = Status("", console=console, spinner="dots")
        self._task = ""
        self._in_progress: dict[str, str] = {}
        self._share: float | None = None

    def observe(self, event: Event) -> None:
        """Update the status line, and print results and notes above it."""
        self._take(event)
        if isinstance(event, Finished | TaskFailed | Note | Message):
            self._status.console.print(_styled(event), soft_wrap=True)
        self._show()

    def _take(self, event: Event) -> None:
        """Update the list of tasks in progress after an event."""
        self._share = event.share if isinstance(event, Progress) else None
        match event:
            case Started():
                self._task = str(complete_note(event)).removeprefix("… ")
                self._in_progress[event.scope] = ""
            case Progress():
                self._in_progress[event.scope] = event.text
            case Finished() | TaskFailed() | Message():
                self._in_progress.pop(event.scope, None)
                if not event.scope:
                    self._in_progress.clear()

    def _show(self) -> None:
        """Draw the status line, or remove it if no task is in progress."""
        if not self._in_progress:
            self._status.stop()
            return
        parts = [f"{scope}: {text}" if scope else text for scope, text in self._in_progress.items() if text]
        text = Text(escape_line(output_filter.clean("; ".join(parts) or self._task)))
        # When rich removes a status of several lines, it also deletes finished steps above it.
        bar = 0 if self._share is None else BAR_WIDTH
        text.truncate(self._status.console.width - bar - 4, overflow="ellipsis")
        if self._share is None:
            self._status.update(text)
        else:
            line = Table.grid(padding=(0, 1))
            line.add_row(ProgressBar(total=1, completed=self._share, width=BAR_WIDTH), text)
            self._status.update(line)
        self._status.start()

    def stop(self) -> None:
        """Remove the status line."""
        self._status.stop()


def _styled(event: Event) -> Text:
    color = {Finished: "green", TaskFailed: "red", Note: "yellow"}.get(type(event), "default")
    text = output_filter.clean(str(complete_note(event)))
    return Text.assemble((text[:1], color), text[1:])
