"""Test the progress output of commands."""

from __future__ import annotations

import pytest

from meshkit.base.events import Event, Finished, Note, Progress, Started, TaskFailed
from meshkit.cli.narration import live, plain

BRACKETS = Note("a [red]word[/red] and [0] in brackets")


@pytest.mark.parametrize(
    ("event", "line"),
    [
        pytest.param(Started("datacenters", expected_s=20), "", id="started"),
        pytest.param(Progress("x", "0 of 1 servers ready", "eks"), "", id="in progress"),
        pytest.param(Finished("trust", 1.23, text="made"), "✔ trust          1.2 s  made", id="finished"),
        pytest.param(Finished("trust", 0.04, changed=False), "= trust          0.0 s", id="unchanged"),
        pytest.param(Finished("build", 600.0), "✔ build         10 min", id="minutes"),
        pytest.param(TaskFailed("trust", "it broke", "eks"), "✘ eks: trust: it broke", id="failed"),
        pytest.param(Note("look", "eks"), "! eks: look", id="note"),
        pytest.param(BRACKETS, f"! {BRACKETS.text}", id="brackets are no markup"),
    ],
)
def test_log_has_one_line_per_step(capsys: pytest.CaptureFixture[str], event: Event, line: str) -> None:
    with plain() as observe:
        observe(event)
    printed = capsys.readouterr()
    assert printed.err == (f"{line}\n" if line else "")
    assert printed.out == ""


def test_verbose_log_shows_each_change_once(capsys: pytest.CaptureFixture[str]) -> None:
    with plain(verbose=True) as observe:
        for text, scope in (("a", "aks"), ("a", "eks"), ("a", "aks"), ("", "eks"), ("b", "aks")):
            observe(Progress("task", text, scope))
    assert capsys.readouterr().err.splitlines() == ["  aks: a", "  eks: a", "  aks: b"]


def test_log_shows_progress_of_long_steps(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    seconds = iter((0.0, 29.0, 30.0, 30.0))
    monkeypatch.setattr("time.monotonic", lambda: next(seconds))
    with plain() as observe:
        observe(Progress("task", "0 of 2 servers ready", "aks"))
        observe(Progress("task", "1 of 2 servers ready", "aks"))
    assert capsys.readouterr().err == "  aks: 1 of 2 servers ready\n"


def test_log_does_not_wrap_lines(capsys: pytest.CaptureFixture[str]) -> None:
    with plain() as observe:
        observe(Note("word " * 80))
    assert len(capsys.readouterr().err.splitlines()) == 1


def test_terminal_shows_progress_bar(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    monkeypatch.setenv("COLUMNS", "80")
    with live(color=False) as observe:
        observe(Progress("download", "50% of 600 MB", "lab", 0.5))
    assert f"{'━' * 15}{' ' * 16}lab: 50% of 600 MB" in capsys.readouterr().err


def test_terminal_keeps_only_finished_steps(capsys: pytest.CaptureFixture[str]) -> None:
    with live(color=False) as observe:
        observe(Started("trust", expected_s=20))
        observe(Progress("trust", "waiting", "eks"))
        observe(BRACKETS)
        observe(Finished("trust", 1.0, "eks"))
        observe(TaskFailed("trust", "it broke"))
    lines = [line.rstrip() for line in capsys.readouterr().err.splitlines()]
    assert f"! {BRACKETS.text}" in lines
    assert "✘ trust: it broke" in lines
    assert lines[-1] != ""


def test_status_never_wraps(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    """If the status has several lines, rich deletes the finished steps above the status."""
    for name, value in {"FORCE_COLOR": "1", "TERM": "xterm", "COLUMNS": "80"}.items():
        monkeypatch.setenv(name, value)
    with live(color=False) as observe:
        observe(Started("verify", 1.0))
        observe(Progress("verify", "x" * 300))
        observe(Finished("verify", 1.0, text="requests pass"))
    output = capsys.readouterr().err
    assert "x" * 60 in output
    assert "\x1b[1A\x1b[2K\x1b[1A" not in output
