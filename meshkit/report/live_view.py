"""Define a view with tables that ``rich`` updates on the terminal."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.base.redaction import escape_controls
from meshkit.report.formatting import Table

BROKEN = "✘"


@dataclass(frozen=True)
class LiveView:
    """A terminal view with a title, tables and notes. Cells that contain BROKEN are red."""

    title: str
    tables: Sequence[Table]
    notes: Sequence[str]

    def __rich__(self) -> Any:
        """Return the view as an object that ``rich`` can display."""
        from rich import box  # noqa: PLC0415 - only views on a terminal need rich
        from rich.console import Group  # noqa: PLC0415
        from rich.table import Table as RichTable  # noqa: PLC0415
        from rich.text import Text  # noqa: PLC0415

        def show(text: str, style: str = "") -> Text:
            return Text(escape_controls(text), style=style)

        parts: list[Any] = [show(self.title, style="bold")]
        for columns, rows in self.tables:
            table = RichTable(box=box.SIMPLE, header_style="dim", pad_edge=False, collapse_padding=True)
            for column in columns:
                table.add_column(show(column))
            for row in rows:
                table.add_row(*(show(cell, style="bold red" if BROKEN in cell else "") for cell in row))
            parts.append(table)
        return Group(*parts, *(show(note, style="yellow") for note in self.notes))
