"""Define the conditions that checks of HTTP responses and DNS records share. ``searches`` evaluates them."""

from __future__ import annotations

import re
import warnings
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from meshkit.probes.transport.searches import CONDITIONS


@dataclass(frozen=True, kw_only=True)
class Patterns:
    """Regular expressions that at least one value, no value or every value must contain.

    An ``optional`` check passes if there is no value.
    """

    matches: str | None = None
    not_matches: str | None = None
    all_match: str | None = None
    optional: bool = False

    def __post_init__(self) -> None:
        for name in ("matches", "not_matches", "all_match"):
            compile_pattern(name, getattr(self, name) or "")

    @cached_property
    def patterns(self) -> list[str]:
        """The regular expressions that are set."""
        return [each for each in (self.matches, self.not_matches, self.all_match) if each is not None]

    @cached_property
    def conditions(self) -> dict[str, Any]:
        """The conditions that are set, by their keys."""
        found = {name: value for name in (*CONDITIONS, "exists") if (value := getattr(self, name, None)) is not None}
        return found | {"optional": True} if found and self.optional else found


def compile_pattern(name: str, pattern: str | bytes) -> re.Pattern[Any]:
    """Return a compiled expression, or raise ValueError with the name of its key."""
    try:
        with warnings.catch_warnings(action="ignore"):
            compiled: re.Pattern[Any] = re.compile(pattern)
    except (re.error, OverflowError, RecursionError) as error:
        raise ValueError(f"{name} is not a regular expression: {error}") from error
    return compiled
