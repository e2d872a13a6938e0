"""Define progress events, which long operations pass to an ``Observer`` instead of printing text.

``scope`` is the datacenter, cluster or tool that an event is about, or empty for the whole operation.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import cast

from meshkit.base.process import invocation


class _Printable:
    def __str__(self) -> str:
        return _format_event(cast("Event", self))


@dataclass(frozen=True)
class Started(_Printable):
    """A task started. ``expected_s`` is the task's usual duration in seconds, if known."""

    task: str
    scope: str = ""
    expected_s: float | None = None


@dataclass(frozen=True)
class Progress(_Printable):
    """A task is in progress. ``text`` is the current activity. ``share`` is the finished part, from 0 to 1.

    An empty text means that nothing is in progress in this scope any more.
    """

    task: str
    text: str
    scope: str = ""
    share: float | None = None

    @property
    def stage(self) -> object:
        """Return a value that changes when a log should print the progress again."""
        return self.text if self.share is None else int(self.share * 8)


@dataclass(frozen=True)
class Finished(_Printable):
    """A task succeeded. ``changed`` is whether the task changed anything."""

    task: str
    seconds: float
    scope: str = ""
    changed: bool = True
    text: str = ""


@dataclass(frozen=True)
class TaskFailed(_Printable):
    """A task failed with an error message."""

    task: str
    message: str
    scope: str = ""


@dataclass(frozen=True)
class Note(_Printable):
    """Information for the user that is not an error."""

    text: str
    scope: str = ""


@dataclass(frozen=True)
class Message(_Printable):
    """Text to show as it is, such as a table before a confirmation. No task is in progress meanwhile."""

    text: str
    scope: str = ""


Event = Started | Progress | Finished | TaskFailed | Note | Message
Observer = Callable[[Event], None]


def ignore(event: Event) -> None:
    """Ignore an event."""
    del event


def _format_event(event: Event) -> str:
    """Return an event as one line."""
    where = f"{event.scope}: " if event.scope else ""
    match event:
        case Started():
            expected = f" (about {_duration(event.expected_s)})" if event.expected_s else ""
            return f"… {where}{event.task}{expected}"
        case Progress():
            return f"  {where}{event.text}"
        case Finished():
            mark = "✔" if event.changed else "="
            text = f"  {event.text}" if event.text else ""
            return f"{mark} {where}{event.task:<12} {_duration(event.seconds):>7}{text}"
        case TaskFailed():
            return f"✘ {where}{event.task}: {event.message}"
        case Note():
            return f"! {where}{event.text}"
        case Message():
            return event.text


def _duration(seconds: float | None) -> str:
    if seconds is None:
        return ""
    return f"{seconds:.1f} s" if seconds < 60 else f"{seconds / 60:.0f} min"  # noqa: PLR2004 - seconds of a minute


def complete_note(event: Event) -> Event:
    """Return an event whose suggested commands have the options of this run."""
    return replace(event, text=invocation.complete_hint(event.text)) if isinstance(event, Note) else event
