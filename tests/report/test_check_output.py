"""Test the output of check results as text, JSON and JUnit."""

from __future__ import annotations

from collections.abc import Callable
from xml.etree import ElementTree as ET

from meshkit.base.model.federation_state import CheckResult
from meshkit.report import check_output

RESULTS = (
    CheckResult("trust", "one CA", "pass", "", ""),
    CheckResult("trust", "time left", "warn", "eks: ends soon", "renew it"),
    CheckResult("wan", "members", "fail", 'aks sees <eks> as "failed" & gone', "fix the link"),
    CheckResult("wan", "catalogs", "skip", "can't read eks", "fix the failures above first"),
)


def test_text_matches_golden_file(golden: Callable[[str, str], None]) -> None:
    golden("checks.txt", check_output.as_text(RESULTS) + "\n")


def test_json_keys() -> None:
    found = check_output.as_json(RESULTS)
    assert [entry.keys() for entry in found] == [
        {"code", "category", "check", "verdict", "detail", "hint", "caused_by"}
    ] * 4
    assert [entry["verdict"] for entry in found] == ["pass", "warn", "fail", "skip"]


def test_junit() -> None:
    root = ET.fromstring(check_output.as_junit(RESULTS))  # noqa: S314 - our own output
    suites = {s.get("name"): (s.get("tests"), s.get("failures"), s.get("skipped")) for s in root}
    assert suites == {"trust": ("2", "0", "0"), "wan": ("2", "1", "1")}
    failure = root.find("./testsuite/testcase/failure")
    assert failure is not None
    assert failure.get("message") == 'aks sees <eks> as "failed" & gone'
    assert failure.text == "fix the link"
    output = root.find("./testsuite/testcase/system-out")
    assert output is not None
    assert output.text == "eks: ends soon; hint: renew it"


def test_no_results() -> None:
    assert check_output.as_json(()) == []
    assert ET.fromstring(check_output.as_junit(())).tag == "testsuites"  # noqa: S314 - our own output


def test_junit_replaces_control_characters() -> None:
    result = CheckResult("wan", "members", "fail", "bad \x1b[31m byte \x00", "")
    assert ET.fromstring(check_output.as_junit((result,))) is not None  # noqa: S314 - our own output
