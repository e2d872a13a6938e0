"""Keep the results of one pass for the next, so that unchanged exports cost little."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")


class Memo:
    """The last result of each pure function for each Service."""

    def __init__(self) -> None:
        self._before: dict[tuple[str, object], tuple[object, Any]] = {}
        self._current: dict[tuple[str, object], tuple[object, Any]] = {}

    def start_pass(self) -> None:
        """Drop the results that the last pass did not use."""
        self._before = self._current
        self._current = {}

    def call(self, name: str, function: Callable[..., T], *arguments: object) -> T:
        """Return a function's result. If the arguments equal those of the last pass, it is the same object."""
        key = (name, function)
        known = self._before.get(key)
        result: T = known[1] if known and known[0] == arguments else function(*arguments)
        self._current[key] = (arguments, result)
        return result
