"""Test the output of captures as tables, JSON and live view."""

from __future__ import annotations

import io
import json
from collections.abc import Callable

from meshkit.diagnosis.capture.capture_session import Result
from meshkit.report import capture_output
from report.captures import HOSTILE, result

Golden = Callable[[str, str], None]


def text(shown: Result) -> str:
    tables = capture_output.as_tables(shown, connections=True)
    lines = ["  ".join(cells) for columns, rows in tables for cells in (columns, *rows, ("",))]
    return "\n".join([*lines, *capture_output.remarks(shown), ""])


def test_tables_match_golden_file(golden: Golden) -> None:
    golden("capture.txt", text(result(lost=15)))


def test_json_matches_golden_file(golden: Golden) -> None:
    golden("capture.json", json.dumps(capture_output.as_json(result()), indent=2) + "\n")


def test_live_view_fits_narrow_terminals(golden: Golden) -> None:
    from rich.console import Console  # noqa: PLC0415 - only this test needs it

    out = io.StringIO()
    view = capture_output.live(result(), 12.5)
    Console(file=out, width=80, no_color=True).print(view)
    golden("capture-live.txt", out.getvalue())
    out = io.StringIO()
    Console(file=out, width=80, force_terminal=True, color_system="standard").print(view)
    assert "\x1b[1;31m✘ 2" in out.getvalue()


def test_control_characters_are_replaced() -> None:
    shown = text(result())
    assert HOSTILE not in shown
    assert "\x1b" not in shown
    assert "name evil" in shown


def test_capture_without_packets() -> None:
    nothing = Result("x.pcap", {}, ())
    ((_, rows),) = capture_output.as_tables(nothing, connections=False)
    assert rows == []
    assert list(capture_output.remarks(nothing)) == ["0 packets in 0 µs, 0 lost"]
    assert capture_output.as_json(nothing)["began"] is None
