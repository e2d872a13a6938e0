"""Search a target's answer for patterns and values. A worker process runs this module, within a limit of CPU time."""

from __future__ import annotations

import json
import marshal
import operator
import re
import signal
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn

KILL_FACTOR = 2
"""Some loops of ``re`` and ``json`` don't check for signals. After this many limits, the kernel ends the worker."""

MAX_QUOTED = 512

Miss = tuple[str, str]
"""How a value differs from the expected one, and the value if it is short."""


def find_miss(wanted: Mapping[str, Any], values: Sequence[str]) -> Miss | None:
    """Compare values with the conditions of a check. ``matches`` needs one of the values, and the others need all."""
    if not values and wanted.keys() - {"not_matches"}:
        return "is missing", ""
    for name, limit in wanted.items():
        is_met, text = CONDITIONS[name]
        missing = [value for value in values if not is_met(value, limit)]
        if missing and (name != "matches" or len(missing) == len(values)):
            return text.format(limit), missing[0] if len(missing[0]) <= MAX_QUOTED else ""
    return None


def find_body_miss(wanted: Mapping[str, Any], body: bytes, path: Sequence[str]) -> Miss | None:
    """Compare a body, or the values at a path in its JSON, with the conditions of a check."""
    if not path:
        return find_miss(wanted, [body.decode(errors="replace")])
    try:
        values = [json.loads(body)]
        for key in path:
            values = [child for value in values for child in _select(value, key)]
        texts = list(map(format_json_value, values))
    except LookupError:
        texts = []
    except (ValueError, RecursionError):
        return "is missing, because the body is not JSON", ""
    return find_miss(wanted, texts) if texts else ("is missing", "")


def find_line(pattern: str, data: bytes) -> tuple[int, tuple[bytes, ...]] | None:
    """Return the end of the first line that contains a match, and the match with its groups."""
    compiled = re.compile(pattern.encode())
    end = 0
    for line in data.removesuffix(b"\n").split(b"\n"):
        end += len(line) + 1
        if found := compiled.search(line.removesuffix(b"\r")):
            return end, (found[0], *found.groups(b""))
    return None


def format_json_value(value: Any) -> str:
    """Return a string unchanged, and other values as JSON, so that 1.0 equals 1."""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _select(value: Any, key: str) -> list[Any]:
    if isinstance(value, list):
        value = {str(place): each for place, each in enumerate(value)}
    if not isinstance(value, dict):
        raise KeyError(key)
    return list(value.values()) if key == "*" else [value[key]]


def _parse_number(text: str) -> float:
    try:
        return float(text)
    except ValueError:
        return float("nan")


CONDITIONS: dict[str, tuple[Callable[[str, Any], object], str]] = {
    "matches": (lambda value, pattern: re.search(pattern, value), "does not match {!r}"),
    "all_match": (lambda value, pattern: re.search(pattern, value), "does not match {!r}"),
    "not_matches": (lambda value, pattern: not re.search(pattern, value), "matches {!r}"),
    "equals": (operator.eq, "is not {!r}"),
    "above": (lambda value, limit: _parse_number(value) > limit, "is not above {:g}"),
    "below": (lambda value, limit: _parse_number(value) < limit, "is not below {:g}"),
}
"""For each key of a check, whether a value meets it, and the text for a value that doesn't."""


def serve(limit_s: float) -> None:
    """Answer each call on stdin with its CPU seconds and its result, or with None if it exceeds the limit."""
    functions: dict[str, Any] = {each.__name__: each for each in (find_miss, find_body_miss, find_line)}
    signal.signal(signal.SIGPROF, _stop)
    while sys.stdin.buffer.peek(1):  # type: ignore[union-attr]
        name, arguments = marshal.load(sys.stdin.buffer)  # noqa: S302 - only the parent writes it
        began = time.process_time()
        try:
            _set_limit(limit_s)
            result = functions[name](*arguments)
            _set_limit(0.0)
            answer = time.process_time() - began, result
        except TimeoutError:
            _set_limit(0.0)
            answer = None
        sys.stdout.buffer.write(marshal.dumps(answer))
        sys.stdout.buffer.flush()


def _set_limit(limit_s: float) -> None:
    signal.setitimer(signal.ITIMER_PROF, limit_s)
    signal.setitimer(signal.ITIMER_VIRTUAL, KILL_FACTOR * limit_s)


def _stop(*_: object) -> NoReturn:
    raise TimeoutError
