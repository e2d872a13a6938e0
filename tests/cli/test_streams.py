"""Test that no way to print gets a secret, an escape sequence or a library's text past the command line."""

from __future__ import annotations

import io
import json
import logging
import sys
import threading
import warnings
from collections.abc import Callable
from typing import Any

import pytest
import typer
from rich.console import Console

from meshkit.base import redaction
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.cli import console, narration
from meshkit.mesh.federation import state_directory
from meshkit.report import formatting
from meshkit.report.live_view import LiveView

Meshkit = Callable[..., Any]

SECRET = "canary7c1f09d2b4e6a8350fed"
HOSTILE = "[red]a[/b]:smile: \x1b]0;title\x07\x9b2J\rb\ud800"
SHOWN = r"[red]a[/b]:smile: \u001b]0;title\u0007\u009b2J\u000db\ud800"


def fail() -> None:
    raise ValueError(SECRET)


def fail_with_cause() -> None:
    raise MeshkitError("it broke") from ValueError(SECRET)


def fail_in_thread() -> None:
    thread = threading.Thread(target=fail)
    thread.start()
    thread.join()


def fail_in_destructor() -> None:
    type("Broken", (), {"__del__": lambda _: fail()})()


def narrate(text: str) -> None:
    with narration.plain() as observe:
        observe(Note(text))


def narrate_live(text: str) -> None:
    with narration.live(color=False) as observe:
        observe(Note(text))


@pytest.mark.filterwarnings("always")
@pytest.mark.parametrize(
    ("act", "shown"),
    [
        (fail, "\nValueError\n"),
        (fail_with_cause, "\nValueError\n\nThis caused:"),
        (fail_in_thread, "internal error: ValueError"),
        (fail_in_destructor, "ignored an exception"),
        (lambda: warnings.warn(SECRET, stacklevel=1), "note: UserWarning at "),
        (lambda: logging.getLogger("library").error(SECRET), "note: library logged a message of level ERROR at "),
    ],
)
def test_library_text_is_left_out(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, act: Callable[[], None], shown: str
) -> None:
    monkeypatch.setattr(state_directory, "known", lambda: act() or ())
    brief, verbose = meshkit("status").err, meshkit("status", "--verbose").err
    assert SECRET not in brief + verbose
    assert shown in verbose
    assert __file__ in verbose
    assert __file__ not in brief


STDERR = [
    console.say,
    console.print_hint,
    narrate,
    narrate_live,
    lambda text: sys.stderr.write(text),  # noqa: PLW0108 - the stream is replaced later
    lambda text: console.print_error(MeshkitError("failed", detail=text)),
]


@pytest.mark.parametrize("show", [*STDERR, typer.echo, console.print_text, lambda t: console.print_table(["a"], [[t]])])
def test_text_stays_text(capsys: pytest.CaptureFixture[str], show: Callable[[str], object]) -> None:
    with console.guarded():
        show(HOSTILE)
    assert SHOWN in "".join(capsys.readouterr())


@pytest.mark.parametrize("show", STDERR)
def test_stderr_is_redacted(capsys: pytest.CaptureFixture[str], show: Callable[[str], object]) -> None:
    redaction.remember(SECRET)
    with console.guarded():
        show(f"refused {SECRET} at https://me:hunter22@proxy")
    assert "refused <redacted: credential> at https://me:<redacted: password in a URL>@proxy" in capsys.readouterr().err


def test_data_stays_exact(capsys: pytest.CaptureFixture[str]) -> None:
    document = {"name": HOSTILE, "password": "hunter22"}
    with console.guarded():
        console.print_json(document)
        typer.echo("a,\tb\r\n", nl=False, err=True)
    printed = capsys.readouterr()
    assert (json.loads(printed.out), printed.err) == (document, "a,\tb\r\n")
    assert "\x9b" not in printed.out


def test_ascii_stream_is_filtered(monkeypatch: pytest.MonkeyPatch) -> None:
    written = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", io.TextIOWrapper(written, encoding="ascii"))
    with console.guarded():
        typer.echo(f"✔ {HOSTILE}")
    assert written.getvalue().decode() == f"✔ {SHOWN}\n"


def test_cell_stays_in_its_row() -> None:
    assert formatting.table(["name", "ready"], [["a\nb", "no"]]) == "NAME  READY\na b   no"


def test_live_view_shows_text() -> None:
    screen = io.StringIO()
    Console(file=screen, width=200).print(LiveView(HOSTILE, [([HOSTILE], [[HOSTILE]])], [HOSTILE]))
    assert screen.getvalue().count(SHOWN) == 4
