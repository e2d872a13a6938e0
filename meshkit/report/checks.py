"""Convert check results to text, JSON-ready data and JUnit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from typing import Any

from meshkit.base.model.federation_state import CheckResult
from meshkit.report.formatting import count
from meshkit.report.junit import Case, write_junit

SIGNS = {"pass": "✔", "warn": "!", "fail": "✘", "skip": "?"}


def as_text(results: Sequence[CheckResult]) -> str:
    """Return the check results as text, grouped by category, with hints and a summary."""
    lines: list[str] = []
    for category in dict.fromkeys(result.category for result in results):
        lines.append(category)
        for result in (each for each in results if each.category == category):
            detail = f": {result.detail}" if result.detail else ""
            lines.append(f"  {SIGNS[result.verdict]} {result.check}{detail}")
            if result.hint:
                lines.append(f"      hint: {result.hint}")
            if result.code and result.verdict in ("warn", "fail"):
                lines.append(f"      details: meshkit explain {result.code}")
    return "\n".join([*lines, ", ".join(_summarize(results))])


def as_json(results: Sequence[CheckResult]) -> list[dict[str, Any]]:
    """Return the check results as JSON-ready data."""
    return [asdict(result) for result in results]


def as_junit(results: Sequence[CheckResult]) -> str:
    """Return the check results as JUnit XML, with a test suite for each category. Warnings are passed tests."""
    return write_junit("meshkit check", map(_case, results))


def _case(result: CheckResult) -> Case:
    case = Case(suite=result.category, class_name=result.category, name=result.check)
    if result.verdict == "fail":
        return replace(case, outcome="failure", message=result.detail, text=result.hint)
    if result.verdict == "skip":
        return replace(case, outcome="skipped", message=result.detail)
    if result.verdict == "warn":
        return replace(case, text=f"{result.detail}; hint: {result.hint}")
    return case


def _summarize(results: Sequence[CheckResult]) -> Iterator[str]:
    counts: Counter[str] = Counter(result.verdict for result in results)
    for verdict, word in (("pass", "passed"), ("warn", ""), ("fail", "failed"), ("skip", "skipped")):
        if counts[verdict]:
            yield f"{counts[verdict]} {word}" if word else count(counts[verdict], "warning")
