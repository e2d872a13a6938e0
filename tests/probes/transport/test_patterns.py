"""Compare the linear search with Python's own, for generated expressions and texts."""

import random
import re

import pytest

from meshkit.probes.transport import patterns

ATOMS = ["a", "b", "é", "K", " ", r"\n", ".", "[ab]", "[^a]", r"\w", r"\W", r"\s", r"\d"]
ANCHORS = ["^", "$", r"\A", r"\Z", r"\b", r"\B"]
REPEATS = ["", "", "", "*", "+", "?", "*?", "{2}", "{0,2}", "{1,}"]
FLAGS = ["", "", "(?i)", "(?m)", "(?s)", "(?a)"]


def create_pattern(rng, depth=2):
    parts = []
    for _ in range(rng.randint(0, 4)):
        choice = rng.random()
        if choice < 0.2:
            parts.append(rng.choice(ANCHORS))
        elif choice < 0.45 and depth:
            start = rng.choice(["(", "(?:", "(?i:", "(?m:", "(?a:", "(?s:"])
            inner = "|".join(create_pattern(rng, depth - 1) for _ in range(rng.randint(1, 2)))
            parts.append(f"{start}{inner}){rng.choice(REPEATS)}")
        else:
            parts.append(rng.choice(ATOMS) + rng.choice(REPEATS))
    return "".join(parts)


@pytest.mark.parametrize("seed", range(4))
def test_results_equal_those_of_re(seed):
    rng = random.Random(seed)
    for _ in range(500):
        pattern = rng.choice(FLAGS) + create_pattern(rng)
        assert not patterns.needs_backtracking(pattern)
        compiled = re.compile(pattern)
        for _ in range(12):
            text = "".join(rng.choices("aabAk é1\n", k=rng.randint(0, 5)))
            is_found = any(compiled.match(text, start) for start in range(len(text) + 1))
            assert patterns.search(pattern, text) == is_found, (pattern, text)


def test_expression_with_many_states_stays_correct():
    text = "".join(random.Random(1).choices("ab", k=20_000))
    assert [patterns.search("a[ab]{14}c", text + end) for end in ("b" * 15 + "c", "a" * 15 + "c")] == [False, True]


@pytest.mark.parametrize("pattern", [r"(a)\1", "a(?!b)", "a*+b", "(a{100}){100}"])
def test_other_expressions_use_backtracking(pattern):
    assert patterns.needs_backtracking(pattern)
    assert patterns.search(pattern, "a" * 10_000 + "b")
