"""Show live results of ``meshkit probe watch``."""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

import typer

from meshkit.base.events import ignore
from meshkit.cli import console, output_filter
from meshkit.probes.control import run_warnings
from meshkit.probes.control.agent_runs import PreparedRun, RunLength
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line

MAX_AGE_S = 900.0
"""Maximum age of the results to show, in seconds. Older results are deleted to save memory."""

Show = Callable[[Sequence[Summary]], None]


def show_run(prepared: PreparedRun) -> ProbeReport:
    """Send probes and show their results until Ctrl-C. Return the report if all agents end before."""
    now = time.time()
    notes = run_warnings.describe_accuracy(prepared.plan.probes)
    empty = ProbeReport(prepared.federation, began=now, ended=now, windows=(), missing=prepared.missing, notes=notes)
    quiet = replace(prepared, session=replace(prepared.session, observe=ignore))  # events would disturb the view
    with open_view(empty) as show:
        return quiet.run(RunLength(), on_windows=show)


def add_windows(report: ProbeReport, windows: Sequence[Summary]) -> ProbeReport:
    """Return a report with more time windows, and without windows older than ``MAX_AGE_S``."""
    kept = (*report.windows, *windows)
    ended = max((window.begin + window.width_s for window in kept), default=report.ended)
    notes = tuple(dict.fromkeys((*report.notes, *run_warnings.describe_found_risks(windows))))
    return replace(report, windows=tuple(w for w in kept if w.begin >= ended - MAX_AGE_S), ended=ended, notes=notes)


@contextmanager
def open_view(report: ProbeReport) -> Iterator[Show]:
    """Yield a thread-safe function that adds time windows to a report and shows the result."""
    lock = threading.Lock()
    if not sys.stdout.isatty():
        for note in report.notes:
            typer.echo(note, err=True)
        warned: set[str] = set()

        def lines(windows: Sequence[Summary]) -> None:
            with lock:
                for note in sorted(set(run_warnings.describe_found_risks(windows)) - warned):
                    warned.add(note)
                    typer.echo(note, err=True)
                for window in windows:
                    typer.echo(_line(window))

        yield lines
        return
    from rich.console import Console
    from rich.live import Live
    from rich.text import Text

    from meshkit.report.probes import watch_view

    terminal = Console(file=output_filter.unfiltered(sys.stdout), no_color=console.settings.no_color, highlight=False)
    with Live(Text("waiting for the first results"), console=terminal, screen=True, auto_refresh=False) as view:

        def draw(windows: Sequence[Summary]) -> None:
            nonlocal report
            with lock:
                report = add_windows(report, windows)
                view.update(watch_view.live(report), refresh=True)

        view.refresh()
        yield draw


def _line(window: Summary) -> str:
    """Return the results of a time window as one line."""
    from meshkit.report.formatting import format_duration, format_share, format_time

    fault = f"  {window.fault}" if window.failed and window.fault else ""
    numbers = f"p50 {format_duration(window.median_s)}  loss {format_share(window.loss)}"
    return format_one_line(f"{format_time(window.begin)}  {window.series}  {numbers}{fault}")
