"""Run a function of the lab as a program that needs only Python's standard library.

``scripts/setup`` runs such programs before all Python packages are installed.
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Callable
from textwrap import indent

from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Event, Finished, Note, Observer, Progress, Started, TaskFailed


def run(work: Callable[[Observer], object]) -> None:
    """Call ``work`` and print its events on stderr. If ``work`` fails, print the error and exit with code 1."""
    shown: dict[tuple[str, str], object] = {}

    def observe(event: Event) -> None:
        if isinstance(event, Progress):
            if shown.get((event.task, event.scope)) == event.stage:
                return
            shown[event.task, event.scope] = event.stage
        _print(event)

    try:
        work(observe)
    except MeshkitError as error:
        _print_error(error)
        sys.exit(1)
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)


def _print(event: Event) -> None:
    prefix = f"{event.scope}: " if event.scope else ""
    match event:
        case Started():
            text = f"{event.task} (about {event.expected_s:.0f} s)" if event.expected_s else event.task
        case Finished():
            text = f"{event.task} finished after {event.seconds:.0f} s"
        case TaskFailed():
            text = f"{event.task} failed: {event.message}"
        case Progress() | Note():
            text = event.text
    print(f"{prefix}{text}", file=sys.stderr, flush=True)  # noqa: T201 - this is a program's output


def _print_error(error: MeshkitError) -> None:
    parts = error.errors if isinstance(error, CombinedError) else ()
    lines = [f"error: {error.message}", indent(error.detail.rstrip(), "  "), *(f"  - {part.message}" for part in parts)]
    lines += [f"hint: {hint}" for hint in (*(part.hint for part in parts), error.hint) if hint]
    print("\n".join(line for line in lines if line), file=sys.stderr)  # noqa: T201
