"""Print progress on stderr, as a status line on terminals and as a line for each step in logs."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from meshkit.base.events import Event, Observer, Progress, Started, complete_note
from meshkit.cli import output_filter

LOG_INTERVAL_S = 30.0
"""Minimum time between two log lines about work in progress, in seconds."""


@contextmanager
def plain(*, verbose: bool = False) -> Iterator[Observer]:
    """Print a line for each finished step, for logs.

    Print work in progress every LOG_INTERVAL_S seconds, or immediately if ``verbose``.
    """
    stream = output_filter.unfiltered(sys.stderr)
    lock = threading.Lock()
    printed_at = time.monotonic()
    reported = dict[tuple[str, str], object]()

    def observe(event: Event) -> None:
        nonlocal printed_at
        with lock:
            if isinstance(event, Progress) and not event.text:
                return
            if isinstance(event, Started | Progress):
                key = (event.task, event.scope)
                state = event.stage if isinstance(event, Progress) else event
                is_due = verbose or time.monotonic() - printed_at >= LOG_INTERVAL_S
                if not is_due or reported.get(key) == state:
                    return
                reported[key] = state
            printed_at = time.monotonic()
            print(output_filter.clean(str(complete_note(event))), file=stream, flush=True)

    yield observe


@contextmanager
def live(*, color: bool) -> Iterator[Observer]:
    """Print a line for each finished step, and show work in progress in a status line below."""
    lock = threading.Lock()
    line = None

    def observe(event: Event) -> None:
        from meshkit.cli.status_line import StatusLine  # rich is slow to import, and some commands have no events

        nonlocal line
        with lock:
            line = line or StatusLine(color=color)
            line.observe(event)

    try:
        yield observe
    finally:
        if line:
            line.stop()
