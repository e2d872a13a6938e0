"""Show the day on which a federation needs a person."""

from __future__ import annotations

from meshkit.base.model.renewal import Deadline
from meshkit.report.formatting import format_time


def describe_deadline(deadline: Deadline) -> str:
    """Return one line that ends with the command."""
    return f"{deadline.subject} expires on {deadline.at:%Y-%m-%d}; before that day, run: {deadline.command}"


def deadline_as_json(deadline: Deadline | None) -> dict[str, str] | None:
    """Return a deadline as JSON-ready data, or None if it is unknown."""
    if deadline is None:
        return None
    return {"at": format_time(deadline.at.timestamp()), "subject": deadline.subject, "command": deadline.command}
