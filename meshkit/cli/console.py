"""Print data on stdout, and progress and errors on stderr."""

from __future__ import annotations

import json
import os
import re
import sys
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import typer

from meshkit.base.config.wording import MAX_KNOWN
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Observer, ignore
from meshkit.base.process import invocation
from meshkit.base.redaction import escape_controls
from meshkit.cli import output_filter
from meshkit.report.formatting import table

MARK_COLORS = {"✔": typer.colors.GREEN, "✘": typer.colors.RED, "!": typer.colors.YELLOW}
MARK = re.compile(r"^( *)([✔✘!])", re.MULTILINE)


@dataclass
class Settings:
    """Options for the output of all commands."""

    no_color: bool = False
    quiet: bool = False
    verbose: bool = False

    def reset(self) -> None:
        """Restore the defaults. Disable colors if the environment contains ``NO_COLOR`` or ``TERM=dumb``."""
        self.no_color = bool(os.environ.get("NO_COLOR")) or os.environ.get("TERM") == "dumb"
        self.quiet = self.verbose = False


settings = Settings()


@contextmanager
def guarded() -> Iterator[None]:
    """Keep secrets, escape sequences and the texts of libraries out of everything that is printed in this block."""

    def note(text: str) -> None:
        if settings.verbose:
            _line("note", text, typer.colors.CYAN)

    def fail(error: BaseException) -> None:
        print_error(error if isinstance(error, MeshkitError) else create_internal_error(error))

    with output_filter.filtered(), output_filter.intercept(note, fail):
        yield


def create_internal_error(error: BaseException) -> MeshkitError:
    """Return an error with only the exception's type, because the exception's text can contain secrets."""
    bug = MeshkitError(
        f"internal error: {type(error).__name__}",
        hint="run the command again with --verbose, and report this bug with the output",
    )
    bug.__cause__ = error
    return bug


@contextmanager
def narrator() -> Iterator[Observer]:
    """Yield an observer that prints events on stderr."""
    if settings.quiet:
        yield ignore
        return
    from meshkit.cli.narration import live, plain

    with live(color=not settings.no_color) if sys.stderr.isatty() else plain(verbose=settings.verbose) as observer:
        yield observer


def print_table(columns: Sequence[str], rows: Sequence[Sequence[str]]) -> None:
    """Print a table on stdout."""
    typer.echo(table(columns, rows))


def print_text(text: str, *, newline: bool = True) -> None:
    """Print text on stdout, with colored marks at the start of lines if stdout is a terminal."""
    text = escape_controls(text)
    if sys.stdout.isatty() and not settings.no_color:
        text = MARK.sub(lambda found: found[1] + typer.style(found[2], fg=MARK_COLORS[found[2]]), text)
    typer.echo(text, file=output_filter.unfiltered(sys.stdout), nl=newline)


def print_json(value: Any) -> None:
    """Print a JSON document on stdout."""
    typer.echo(json.dumps(value, indent=2, ensure_ascii=False))


def say(text: str) -> None:
    """Print progress or a note on stderr, unless --quiet is given."""
    if not settings.quiet:
        _print_message(text)


def print_error(error: MeshkitError, *, with_notes: bool = True) -> None:
    """Print an error with its detail, its parts, its hint and the command that explains it."""
    _line("error", error.message, typer.colors.RED)
    if error.detail:
        _print_message(error.detail.rstrip(), "  ")
    parts = error.errors if isinstance(error, CombinedError) else ()
    for part in parts[:MAX_KNOWN]:
        _print_message(f"  - {part.message}")
        if part.detail:
            _print_message(part.detail.rstrip(), "      ")
        if part.hint:
            _print_message(f"    hint: {invocation.complete_hint(part.hint)}")
    if len(parts) > MAX_KNOWN:
        _print_message(f"  - and {len(parts) - MAX_KNOWN} more")
    if error.hint:
        print_hint(error.hint)
    if with_notes:
        print_notes(error)
    if codes := list(dict.fromkeys(each.code for each in (error, *parts) if each.code)):
        _line("details", f"meshkit explain {' '.join(codes)}", typer.colors.CYAN)
    if settings.verbose:
        _print_message(output_filter.format_traceback(error))


def print_notes(error: BaseException) -> None:
    """Print the notes that ``add_note`` added to an exception."""
    for note in getattr(error, "__notes__", ()):
        _line("note", invocation.complete_hint(note), typer.colors.CYAN)


def print_hint(text: str) -> None:
    """Print a hint on stderr."""
    _line("hint", invocation.complete_hint(text), typer.colors.CYAN)


def print_usage_error(error: typer.TyperException) -> None:
    """Print an error of the option parser."""
    message = getattr(error, "format_message", lambda: str(error))().strip().rstrip(".")
    if not message:
        return
    # Typer passes on Pydantic's messages, such as "Value error, 'yaml' is not one of 'table', 'json'".
    message = re.sub(r"(^|: )(?:Value error, )?(.)", lambda found: found[1] + found[2].lower(), message)
    _line("error", message, typer.colors.RED)
    context = getattr(error, "ctx", None)
    path = context.command_path if context else "meshkit"
    _line("hint", f"see {path} --help", typer.colors.CYAN)


def _print_message(text: str, indent: str = "") -> None:
    """Print text on stderr. Clean it here, because a live view replaces the filter of stderr while it is shown."""
    typer.echo(textwrap.indent(output_filter.clean(text), indent), file=output_filter.unfiltered(sys.stderr))


def _line(word: str, text: str, color: str) -> None:
    mark = f"{word}:"
    if not settings.no_color and sys.stderr.isatty():
        mark = typer.style(mark, fg=color, bold=True)
    typer.echo(f"meshkit: {mark} {output_filter.clean(text)}", file=output_filter.unfiltered(sys.stderr))
