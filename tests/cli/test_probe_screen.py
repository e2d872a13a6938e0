"""Test the live view of ``meshkit probe watch``."""

from __future__ import annotations

import io
import sys

import pytest

from meshkit.cli.probe import live_screen
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.sample import Sample, Series

BEGAN = 1_790_000_000.0
EMPTY = ProbeReport("mesh", BEGAN, BEGAN, ())
DEADLINE_S = 10.0


def window(place: int = 0, *, ok: bool = True) -> Summary:
    summary = Summary(Series("aks", "eks", "mesh-probe-eks", "network"), BEGAN + place, 1.0)
    reason, detail = ("ok", "") if ok else ("timeout_connect", "no answer\x1b[31m")
    summary.add(Sample(reason, detail, {"connect": 0.07}, rtt_s=0.07, rtt_source="kernel"))
    return summary


class Terminal(io.StringIO):
    """A text stream whose ``isatty`` returns True."""

    def isatty(self) -> bool:
        return True


def terminal(monkeypatch: pytest.MonkeyPatch) -> Terminal:
    """Replace stdout with a fake terminal.

    This function is no fixture, because pytest resets stdout before each phase of a test.
    """
    made = Terminal()
    for name, value in (("TERM", "xterm"), ("COLUMNS", "100"), ("LINES", "40")):
        monkeypatch.setenv(name, value)
    monkeypatch.setattr(sys, "stdout", made)
    return made


def test_log_has_one_line_per_window(capsys: pytest.CaptureFixture[str]) -> None:
    with live_screen.open_view(EMPTY) as show:
        show([window()])
        show([window(1, ok=False)])
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == "2026-09-21T14:13:20Z  aks to eks/mesh-probe-eks: network  p50 70.0 ms  loss 0%"
    assert lines[1].endswith("loss 100%  no answer?[31m")
    assert len(lines) == 2


def test_terminal_restores_previous_screen(monkeypatch: pytest.MonkeyPatch) -> None:
    shown = terminal(monkeypatch)
    with live_screen.open_view(EMPTY) as show:
        show([window()])
        show([window(1, ok=False)])
    text = shown.getvalue()
    assert text.index("\x1b[?1049h") < text.index("70.0 ms") < text.index("\x1b[?1049l")
    assert "timeout_connect" in text


def test_old_results_are_removed() -> None:
    outcome = live_screen.add_windows(live_screen.add_windows(EMPTY, [window(0), window(200)]), [window(1000)])
    assert [w.begin - BEGAN for w in outcome.windows] == [200, 1000]
    assert outcome.ended == BEGAN + 1001
