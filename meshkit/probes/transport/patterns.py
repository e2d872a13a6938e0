"""Search text for a regular expression in linear time, as Go does.

``re`` backtracks. For ``.*error.*``, it needs 0.8 s for a line of 40 KB without a match, and four times as long for
twice the length. A check would exceed its limit of CPU time on a minified page, and have no result. This module reads a
line of 1 MB in 0.03 s. The libraries with linear time, such as google-re2, are compiled extensions, which the agent
can't import from its archive.

This module builds the states of a deterministic automaton while it reads the text. ``re`` still parses the expression,
and tests characters and anchors, so that both accept the same syntax. Python has that parser only in a private module.
Expressions that need backtracking go to ``re``, within the limits of ``search_workers``.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Iterable, Iterator
from functools import lru_cache
from importlib import import_module
from itertools import groupby
from typing import Any

# Python has no public parser for its expressions. These modules are the same from 3.11 to 3.14.
_parser: Any = import_module("re._parser")
_compiler: Any = import_module("re._compiler")

CHARACTERS = frozenset({_parser.LITERAL, _parser.NOT_LITERAL, _parser.IN, _parser.ANY})
SIMPLE = CHARACTERS | {_parser.AT}
REPEATS = frozenset({_parser.MAX_REPEAT, _parser.MIN_REPEAT})

MAX_NODES = 5000
"""The size of the largest automaton. Go refuses counts above 1,000 in a repetition."""
MAX_TRANSITIONS = 5000
"""The number of transitions that a search remembers."""

END = 0
"""The node at the end of a match."""

Items = Iterable[tuple[Any, Any]]


class NeedsBacktrackingError(Exception):
    """The expression has a reference to a group, a lookaround or a possessive part, or is too large."""


class _State(dict[str, "_State"]):
    """The nodes that a text has reached, and the next state for each character. ``before`` stands for the last one."""

    def __init__(self, automaton: _Automaton, nodes: frozenset[int], before: str) -> None:
        super().__init__()
        self.automaton = automaton
        self.nodes = nodes
        self.before = before

    def __missing__(self, character: str) -> _State:
        return self.automaton.add_transition(self, character)


class _MatchFound(Exception):  # noqa: N818 - it spares the loop over the text a test for each character
    """Ends a search."""


class Graph:
    """The nodes of an expression (Thompson's construction).

    Each has a kind and a test or neither, and the nodes that follow it, of which a match prefers the first.
    """

    def __init__(self, parsed: Any) -> None:
        self.nodes: list[tuple[Any, Any, list[int]]] = [(None, None, [])]
        self.start = self._add_items(parsed, parsed.state.flags, END)

    def _add_node(self, following: list[int], kind: Any = None, test: Any = None) -> int:
        if len(self.nodes) > MAX_NODES:
            raise NeedsBacktrackingError
        self.nodes.append((kind, test, following))
        return len(self.nodes) - 1

    def _add_items(self, items: Items, flags: int, following: int) -> int:
        """Add the nodes of a sequence that leads to ``following``, and return the first one."""
        for kind, value in reversed(list(items)):
            if kind in SIMPLE:
                following = self._add_node([following], kind, _compile([(kind, value)], flags))
            elif kind is _parser.BRANCH:
                following = self._add_node([self._add_items(branch, flags, following) for branch in value[1]])
            elif kind is _parser.SUBPATTERN:
                number, added, removed, inner = value
                combined = _compiler._combine_flags(flags, added, removed)  # noqa: SLF001
                following = self._add_group(number, inner, combined, following)
            elif kind in REPEATS:
                following = self._add_repeat(value, flags, following, is_greedy=kind is _parser.MAX_REPEAT)
            else:
                raise NeedsBacktrackingError
        return following

    def _add_group(self, number: int | None, items: Items, flags: int, following: int) -> int:
        del number  # a search doesn't need the text of groups
        return self._add_items(items, flags, following)

    def _add_repeat(self, repeat: tuple[int, int, Items], flags: int, following: int, *, is_greedy: bool) -> int:
        def list_choices(again: int) -> list[int]:
            return [again, following] if is_greedy else [following, again]

        least, most, inner = repeat
        if most == _parser.MAXREPEAT:  # as in Go, x* is (x+)?, and x{3,} is xxx+
            choices: list[int] = []
            again = self._add_items(inner, flags, self._add_node(choices))
            choices += list_choices(again)
            first = again if least else self._add_node(choices)
            least -= 1
        else:
            first = following
            for _ in range(most - least):
                first = self._add_node(list_choices(self._add_items(inner, flags, first)))
        for _ in range(least):
            first = self._add_node([self._add_items(inner, flags, first)])
        return first


class _Automaton(Graph):
    """The states that a search has reached so far."""

    def __init__(self, parsed: Any) -> None:
        super().__init__(parsed)
        self._states: dict[tuple[frozenset[int], str], _State] = {}
        self._transitions = 0
        runs = [list(run) for is_simple, run in groupby(parsed, lambda item: item[0] in SIMPLE) if is_simple]
        longest = max([[], *runs], key=len)
        self._required = _compile(longest, parsed.state.flags)

    def search(self, text: str) -> bool:
        """Return whether the text contains a match."""
        if not self._required.search(text):
            return False
        state = self._get_state(frozenset(), "")
        try:
            for character in text[:-1]:
                state = state[character]
            if text:  # $ also matches before a last line break, so this transition is an exception
                state = self._advance(state, text[-1], after="")
            self._expand(state, "")
        except _MatchFound:
            return True
        finally:
            self._clear_states()
        return False

    def add_transition(self, state: _State, character: str) -> _State:
        """Return and remember the state after a character that is not the last one."""
        self._transitions += 1
        if self._transitions > MAX_TRANSITIONS:
            self._clear_states()
        state[character] = self._advance(state, character, after=" ")
        return state[character]

    def _clear_states(self) -> None:
        for state in self._states.values():
            state.clear()
        self._states.clear()
        self._transitions = 0

    def _get_state(self, nodes: frozenset[int], before: str) -> _State:
        return self._states.setdefault((nodes, before), _State(self, nodes, before))

    def _advance(self, state: _State, character: str, after: str) -> _State:
        waiting = self._expand(state, character + after)
        nodes = frozenset(following for test, following in waiting if test.match(character))
        return self._get_state(nodes, _classify(character))

    def _expand(self, state: _State, rest: str) -> list[tuple[Any, int]]:
        """Return the tests for the next character, each with its next node. Raise _MatchFound at the end of a match."""
        waiting = []
        seen = {self.start, *state.nodes}
        pending = list(seen)
        while pending:
            node = pending.pop()
            if node == END:
                raise _MatchFound
            kind, test, following = self.nodes[node]
            if kind in CHARACTERS:
                waiting.append((test, following[0]))
            elif test is None or test.match(state.before + rest, len(state.before)):
                pending += set(following) - seen
                seen.update(following)
        return waiting


def search(pattern: str, text: str) -> bool:
    """Return whether a text contains a match. The time is linear unless ``needs_backtracking`` is true."""
    automaton = _create_automaton(pattern) if _has_choices(pattern) else None
    return automaton.search(text) if automaton else bool(re.search(pattern, text))


@lru_cache(maxsize=4096)
def needs_backtracking(pattern: str) -> bool:
    """Return whether a search for an expression can take practically forever."""
    return _has_choices(pattern) and _create_automaton.__wrapped__(pattern) is None


@lru_cache(maxsize=4096)
def _has_choices(pattern: str) -> bool:
    """Return False for a plain sequence or one list of such, which ``re`` finds faster than the automaton."""
    items = list(_flatten(parse(pattern)))
    others = [(kind, value) for kind, value in items if kind not in SIMPLE]
    if len(others) == 1 and others[0][0] is _parser.BRANCH:
        return any(kind not in SIMPLE for branch in others[0][1][1] for kind, _ in branch)
    return bool(others)


def has_one_choice_at_most(pattern: str) -> bool:
    """Return whether ``re`` matches a whole text in linear time, because at most one character repeats, as in a(.*)."""
    match [(kind, value) for kind, value in _flatten(parse(pattern)) if kind not in SIMPLE]:
        case [(kind, value)]:
            return kind in REPEATS and [each in CHARACTERS for each, _ in value[-1]] == [True]
        case others:
            return not others


@lru_cache(maxsize=256)
def _create_automaton(pattern: str) -> _Automaton | None:
    try:
        return _Automaton(parse(pattern))
    except (NeedsBacktrackingError, RecursionError):
        return None


def _flatten(items: Items) -> Iterator[tuple[Any, Any]]:
    for kind, value in items:
        yield from _flatten(value[-1]) if kind is _parser.SUBPATTERN else [(kind, value)]


def parse(pattern: str) -> Any:
    """Return the items of an expression."""
    with warnings.catch_warnings(action="ignore"):
        return _parser.parse(pattern)


def _compile(items: Items, flags: int) -> Any:
    state = _parser.State()
    state.flags = flags
    return _compiler.compile(_parser.SubPattern(state, list(items)))


def _classify(character: str) -> str:
    """Return one character for all those that anchors treat alike."""
    if character.isalnum() or character == "_":
        return "a" if character.isascii() else "é"
    return character if character == "\n" else " "
