"""Format numbers and times as text. A dash replaces values that were not measured."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

from meshkit.base.redaction import escape_line

Table = tuple[Sequence[str], Sequence[Sequence[str]]]
"""A table's column names, and its rows of texts."""

NOTHING = "-"
UNITS = (("µs", 1e6, 0, 1000), ("ms", 1e3, 1, 100), ("ms", 1e3, 0, 1000))
"""Units below a second: name, number per second, decimals, and the first value that needs the next unit."""

COLUMN_GAP = "  "


def format_duration(seconds: float | None) -> str:
    """Return a duration with up to three digits and a unit, such as ``312 µs``, ``70.4 ms`` or ``1.25 s``."""
    if seconds is None:
        return NOTHING
    for unit, factor, decimals, limit in UNITS:
        # Compare the rounded value, so that 99.96 ms becomes 100 ms and not 100.0 ms.
        if round(abs(seconds) * factor, decimals) < limit:
            return f"{seconds * factor:.{decimals}f} {unit}"
    return f"{seconds:.2f} s"


def format_period(seconds: float) -> str:
    """Return a long duration in a suitable unit, such as ``45 min`` or ``7 d``."""
    for unit, size in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= size:
            return f"{round(seconds / size, 1):g} {unit}"
    return f"{seconds:.0f} s"


def format_difference(seconds: float | None) -> str:
    """Return a time difference in milliseconds with a sign, such as ``+1.9 ms``."""
    return NOTHING if seconds is None else f"{seconds * 1e3:+.1f} ms"


def format_error(seconds: float) -> str:
    """Return the measurement error of a time, such as ``±28 µs``."""
    return f"±{format_duration(seconds)}" if seconds else NOTHING


def format_share(value: float | None) -> str:
    """Return a share from 0 to 1 as a percentage, with two decimals below 1%."""
    if value is None:
        return NOTHING
    if value in (0, 1):
        return f"{value:.0%}"
    return f"{value:.2%}" if value < 0.01 else f"{value:.1%}"  # noqa: PLR2004, 1%


def format_interval(low: float, high: float) -> str:
    """Return a range of shares as percentages, such as ``0.50% to 1.2%``."""
    return f"{format_share(low)} to {format_share(high)}"


def format_time(at: float) -> str:
    """Return a Unix time as text in UTC, such as ``2026-01-31T12:00:00Z`` (RFC 3339)."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def count(number: int, noun: str) -> str:
    """Return a number with a noun, such as ``1 sample`` or ``2 samples``."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a table with aligned columns and headings in capitals, like kubectl."""
    lines = [[column.upper() for column in columns], *([escape_line(cell) for cell in row] for row in rows)]
    widths = [max(len(line[i]) for line in lines) for i in range(len(columns))]
    return "\n".join(
        COLUMN_GAP.join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip() for line in lines
    )
