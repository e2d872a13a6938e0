"""Test scripts/test-totals, which prints the results of scripts/test."""

from __future__ import annotations

import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parents[1] / "scripts" / "test-totals"
UNIT = """<testsuites><testsuite>
<testcase classname="tests.a" name="passes"/>
<testcase classname="tests.a" name="skipped"><skipped message="Docker isn't running"/></testcase>
<testcase classname="tests.a" name="also_skipped"><skipped message="Docker isn't running"/></testcase>
<testcase classname="tests.a" name="fails"><failure>def test_fails():
&gt;       assert 1 == 2
E       assert 1 == 2

tests/a.py:2: AssertionError</failure></testcase>
</testsuite></testsuites>"""
INTEGRATION = '<testsuites><testsuite><testcase classname="b" name="passes"/></testsuite></testsuites>'


def test_totals_add_stages_and_list_failures_and_skips(tmp_path: Path) -> None:
    # A stage without a failed test counts as one failure, for example lint or a crashed pytest.
    (tmp_path / "unit tests.xml").write_text(UNIT)
    (tmp_path / "integration tests.xml").write_text(INTEGRATION)

    done = subprocess.run([SCRIPT, tmp_path, "lint", "unit tests"], capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert done.stdout.splitlines() == [
        "-- tests.a::fails",
        ">       assert 1 == 2",
        "E       assert 1 == 2",
        "tests/a.py:2: AssertionError",
        "",
        "SKIPPED 2 in tests.a: Docker isn't running",
        "FAILED tests.a::fails",
        "FAILED lint",
        "2 passed, 2 failed, 2 skipped",
    ]


def test_totals_shorten_long_report(tmp_path: Path) -> None:
    report = "\n".join(f"E {number}" for number in range(100))
    (tmp_path / "a.xml").write_text(f'<testsuite><testcase name="a"><error>{report}</error></testcase></testsuite>')

    lines = subprocess.run([SCRIPT, tmp_path], capture_output=True, text=True, check=False).stdout.splitlines()

    assert {"E 0", "...", "E 99"} <= set(lines)
    assert "E 50" not in lines


def test_totals_show_report_without_failed_statement(tmp_path: Path) -> None:
    report = "worker 'gw1' crashed"
    (tmp_path / "a.xml").write_text(f'<testsuite><testcase name="a"><error>{report}</error></testcase></testsuite>')

    assert report in subprocess.run([SCRIPT, tmp_path], capture_output=True, text=True, check=False).stdout


def test_totals_succeed_only_if_tests_ran(tmp_path: Path) -> None:
    without_tests = subprocess.run([SCRIPT, tmp_path], capture_output=True, text=True, check=False)
    (tmp_path / "a.xml").write_text(INTEGRATION)
    with_tests = subprocess.run([SCRIPT, tmp_path], capture_output=True, text=True, check=False)

    assert (without_tests.returncode, with_tests.returncode) == (1, 0)
    assert "FAILED no test was selected" in without_tests.stdout
