"""Create errors that list all problems in arguments or in a configuration file."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from meshkit.base.errors import UsageError

Where = tuple[str, ...]

MAX_PROBLEMS = 100
"""The most problems that an error lists."""


@dataclass(frozen=True)
class Problem:
    """A problem with a key. ``line`` is set only if the key doesn't identify the line, as for duplicate keys."""

    where: Where
    text: str
    hint: str = ""
    line: int = 0


def create_usage_error(
    subject: str, problems: Sequence[Problem], format_problem: Callable[[Problem], str], hint: str
) -> UsageError:
    """Return one error for all problems of a file or the arguments. ``hint`` is the default hint."""
    lines = list(dict.fromkeys(_escape(format_problem(problem)) for problem in problems[:MAX_PROBLEMS]))
    if len(lines) == 1:
        return UsageError(lines[0], hint=problems[0].hint or hint)
    count = f"more than {MAX_PROBLEMS}" if len(problems) > MAX_PROBLEMS else len(lines)
    if len(hints := {problem.hint for problem in problems}) == 1:
        hint = hints.pop() or hint
    return UsageError(f"{subject}: {count} problems", hint=hint, detail="\n".join(lines))


def _escape(text: str) -> str:
    """Replace terminal escape sequences and other characters that can't be printed."""
    return "".join(c if c.isprintable() else "?" for c in text)
