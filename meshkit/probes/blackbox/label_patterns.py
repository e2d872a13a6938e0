"""Match a whole label with the expression of a relabeling rule, and find its groups in linear time, as Go does.

``re`` needs exponential time for an expression such as ``([a-z]+-?)+:443``, which Prometheus accepts. This module tries
the choices of an expression in the same order, but visits each of its nodes only once at each position of the text
(https://swtch.com/~rsc/regexp/regexp2.html, and Go's regexp/backtrack.go).
"""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.probes.mechanisms.pattern_checks import compile_pattern
from meshkit.probes.transport import patterns
from meshkit.probes.transport.patterns import END, Items

MAX_STEPS = 200_000
"""The most steps of one match, which take about 0.2 s. A usual expression needs a few for each character."""

BORDER = object()
"""The kind of a node at the start or the end of a group. Its test is the border's number, from 0."""


class TooCostlyError(Exception):
    """A rule exceeds a limit of time or memory. The text names the limit."""


class LabelPattern(patterns.Graph):
    """An expression in Python's syntax. Raise ValueError if it needs backtracking, which Go lacks."""

    def __init__(self, pattern: str) -> None:
        self.compiled = compile_pattern("regex", pattern)
        self._is_plain = patterns.has_one_choice_at_most(pattern)
        try:
            super().__init__(patterns.parse(pattern))
        except (patterns.NeedsBacktrackingError, RecursionError):
            raise ValueError("the expression is too large, or has a lookaround or a reference to a group") from None

    def match(self, text: str) -> Sequence[str] | None:
        """Return the text and its groups if the whole text matches. Raise TooCostlyError after ``MAX_STEPS``."""
        if self._is_plain:
            found = self.compiled.fullmatch(text)
            return (text, *found.groups("")) if found else None
        borders = self._find_borders(text)
        if borders is None:
            return None
        places = range(0, 2 * self.compiled.groups, 2)
        return text, *(text[borders.get(place, 0) : borders.get(place + 1, 0)] for place in places)

    def _find_borders(self, text: str) -> dict[int, int] | None:
        """Return the positions of the borders in the first match."""
        seen: set[tuple[int, int]] = set()
        passed: list[tuple[int, int]] = []
        pending = [(self.start, 0, 0)]
        steps = 0
        while pending:
            node, position, kept = pending.pop()
            del passed[kept:]  # the borders of a choice that has failed
            if node == END and position == len(text):
                return dict(passed)
            if (node, position) in seen:
                continue
            seen.add((node, position))
            kind, test, following = self.nodes[node]
            steps += len(following)
            if steps > MAX_STEPS:
                raise TooCostlyError(f"the expression needs more than {MAX_STEPS:,} steps for a label")
            if kind is BORDER:
                passed.append((test, position))
            elif test is not None:
                if not (found := test.match(text, position)):
                    continue
                position = found.end()
            pending += [(each, position, len(passed)) for each in reversed(following)]
        return None

    def _add_group(self, number: int | None, items: Items, flags: int, following: int) -> int:
        if number is None:
            return self._add_items(items, flags, following)
        end = self._add_node([following], BORDER, 2 * number - 1)
        return self._add_node([self._add_items(items, flags, end)], BORDER, 2 * number - 2)
