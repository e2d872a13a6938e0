"""Convert check results to text, JSON-ready data and JUnit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from typing import Any

from meshkit.base.model.federation_state import CheckResult
from meshkit.report.formatting import count
from meshkit.report.junit_xml import Case, write_junit

SIGNS = {"pass": "✔", "warn": "!", "fail": "✘", "skip": "?"}


def as_text(results: Sequence[CheckResult]) -> str:
    """Return the check results by category, with consequences below their cause, and a summary.

    Checks that were skipped for the same reason share one line.
    """
    roots = [each for each in results if not each.caused_by]
    skipped = Counter((each.detail, each.hint) for each in roots if each.verdict == "skip")
    shared = {reason: number for reason, number in skipped.items() if number > 1}
    shown = [each for each in roots if (each.detail, each.hint) not in shared]
    lines: list[str] = []
    for category in dict.fromkeys(result.category for result in shown):
        lines.append(category)
        for result in (each for each in shown if each.category == category):
            lines += _describe(result, [each for each in results if each.caused_by and each.caused_by == result.code])
    if shared:
        lines.append("skipped")
    for hint in dict.fromkeys(hint for _, hint in shared):
        lines += [f"  ? {number} checks: {detail}" for (detail, own), number in shared.items() if own == hint]
        if hint:
            lines.append(f"      hint: {hint}")
    return "\n".join([*lines, ", ".join(_summarize(results))])


def _describe(result: CheckResult, consequences: Sequence[CheckResult]) -> Iterator[str]:
    yield f"  {_format(result)}"
    if result.hint:
        yield f"      hint: {result.hint}"
    if result.code and result.verdict in ("warn", "fail"):
        yield f"      details: meshkit explain {result.code}"
    if consequences:
        yield "      consequences:"
        yield from (f"        {_format(each)}" for each in consequences)


def _format(result: CheckResult) -> str:
    detail = f": {result.detail}" if result.detail else ""
    return f"{SIGNS[result.verdict]} {result.check}{detail}"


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
