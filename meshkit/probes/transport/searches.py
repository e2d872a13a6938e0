"""Search a target's answer for patterns and values. A worker process runs this module, within a limit of CPU time."""

from __future__ import annotations

import json
import marshal
import re
import signal
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal, InvalidOperation
from typing import Any, NoReturn

from meshkit.probes.transport import patterns

KILL_FACTOR = 2
"""Some loops of ``re`` and ``json`` don't check for signals. After this many limits, the kernel ends the worker."""

MAX_QUOTED = 512

Miss = tuple[str, str]
"""How a value differs from the expected one, and the value if it is short."""

Spellings = tuple[str, ...]
"""A value with several texts. It matches a pattern if one of them does, and messages quote the first one."""

ABSENT = object()
"""The value at a path that doesn't exist."""

NEED_ONE_VALUE = frozenset({"matches", "not_matches"})
"""The conditions that accept an item without a value next to items with one."""

WORDS = {True: ("true", "yes", "on"), False: ("false", "no", "off"), None: ("null", "~", "")}
"""How YAML spells these values of JSON."""


def find_miss(wanted: Mapping[str, Any], values: Sequence[Any]) -> Miss | None:
    """Compare values with the conditions of a check. ``matches`` needs one of the values, and the others need all."""
    if not values and "optional" in wanted:
        return None
    if not values and wanted.keys() - {"not_matches", "exists"}:
        return "is missing", ""
    if wanted.get("exists", bool(values)) != bool(values):
        return ("exists", _quote(values[0])) if values else ("is missing", "")
    for name, (is_met, text) in CONDITIONS.items():
        if (limit := wanted.get(name)) is None:
            continue
        if name == "matches" and any(is_met(value, limit) for value in values):
            continue
        for value in values:
            if name == "matches" or not is_met(value, limit):
                return text.format(limit), _quote(value)
    return None


def find_body_miss(wanted: Mapping[str, Any], body: bytes, path: Sequence[str]) -> Miss | None:
    """Compare a body, or the values at a path in its JSON, with the conditions of a check."""
    if not path:
        return find_miss(wanted, [body.decode(errors="replace")])
    may_lack = wanted.get("exists") is False or "optional" in wanted
    try:
        selected = [json.loads(body)]
    except (ValueError, RecursionError):
        return f"{'is unknown' if may_lack else 'is missing'}, because the body is not JSON", ""
    for key in path:
        selected = [child for value in selected for child in _select(value, key)]
    values = [value for value in selected if value is not ABSENT]
    may_lack |= bool(values) and wanted.keys() <= NEED_ONE_VALUE
    if len(values) < len(selected) and not may_lack:  # a renamed key must not look healthy
        return "is missing", ""
    return find_miss(wanted, values)


def find_line(pattern: str, data: bytes) -> tuple[int, tuple[bytes, ...]] | None:
    """Return the end of the first line that contains a match, and the match with its groups."""
    compiled = re.compile(pattern.encode())
    for_bytes = f"(?a){pattern.encode().decode('latin-1')}"
    end = 0
    for line in data.removesuffix(b"\n").split(b"\n"):
        end += len(line) + 1
        text = line.removesuffix(b"\r")
        if patterns.search(for_bytes, text.decode("latin-1")) and (found := compiled.search(text)):
            return end, (found[0], *found.groups(b""))
    return None


def format_json_value(value: Any) -> str:
    """Return a string unchanged, and other values as JSON. A whole number has no fraction."""
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _quote(value: Any) -> str:
    text = _list_texts(value)[0]
    return text if len(text) <= MAX_QUOTED else ""


def _select(value: Any, key: str) -> Iterable[Any]:
    if isinstance(value, dict):
        return value.values() if key == "*" else [value.get(key, ABSENT)]
    if isinstance(value, list) and key == "*":
        return value
    if isinstance(value, list) and re.fullmatch("0|[1-9][0-9]{0,9}", key):
        return value[int(key) : int(key) + 1] or [ABSENT]
    return [ABSENT]


def _has_match(value: Any, pattern: str) -> bool:
    return any(patterns.search(pattern, text) for text in _list_texts(value))


def _list_texts(value: Any) -> Spellings:
    return value if isinstance(value, tuple) else (format_json_value(value),)


def _is_equal(value: Any, typed: str) -> bool:
    """Return whether a value is what the user has typed. Text must be the same, but a number can have any spelling."""
    if value is None or isinstance(value, bool):
        return typed.lower() in WORDS[value]
    if format_json_value(value) == typed:
        return True
    try:
        return isinstance(value, int | float) and Decimal(typed) == Decimal(repr(value))
    except InvalidOperation:
        return False


def _parse_number(value: Any) -> float:
    try:
        return float(format_json_value(value))
    except ValueError:
        return float("nan")


CONDITIONS: dict[str, tuple[Callable[[Any, Any], bool], str]] = {
    "matches": (_has_match, "does not match {!r}"),
    "all_match": (_has_match, "does not match {!r}"),
    "not_matches": (lambda value, pattern: not _has_match(value, pattern), "matches {!r}"),
    "equals": (_is_equal, "is not {!r}"),
    "above": (lambda value, limit: _parse_number(value) > limit, "is not above {:g}"),
    "below": (lambda value, limit: _parse_number(value) < limit, "is not below {:g}"),
}
"""For each key of a check, whether a value meets it, and the text for a value that doesn't."""


def serve() -> None:
    """Answer each call on stdin with its CPU seconds and its result, or with None if it exceeds its limit."""
    functions: dict[str, Any] = {each.__name__: each for each in (find_miss, find_body_miss, find_line)}
    signal.signal(signal.SIGPROF, _stop)
    while sys.stdin.buffer.peek(1):  # type: ignore[union-attr]
        limit_s, name, arguments = marshal.load(sys.stdin.buffer)  # noqa: S302 - only the parent writes it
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
