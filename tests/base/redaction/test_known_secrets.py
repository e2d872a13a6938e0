"""Test replacing known secrets in texts."""

from __future__ import annotations

import base64
import random
import re
import time
import uuid

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.redaction.known_secrets import MIN_LENGTH, KnownSecrets

VALUES = st.lists(st.text("ab-", min_size=MIN_LENGTH, max_size=20), min_size=1)
TEXT = st.text("ab-", max_size=200)


@given(VALUES, TEXT)
def test_leftmost_and_longest_secret_is_replaced(values: list[str], text: str) -> None:
    known = KnownSecrets({value: value for value in values})
    forms = sorted(known._names, key=len, reverse=True)
    expected = re.sub("|".join(map(re.escape, forms)), lambda found: f"<{known._names[found[0]]}>", text)
    assert known.replace(text, lambda name: f"<{name}>") == expected


@pytest.mark.parametrize(
    "value", ["two words and a third", "line one\nline two\n", "ümläut§$%", "\t tabs\tand  blanks "]
)
@pytest.mark.parametrize("begin", range(6))
def test_secret_is_found_anywhere(value: str, begin: int) -> None:
    before = "x" * begin
    assert KnownSecrets({"k": value}).replace(f"{before}{value}y", str.upper) == f"{before}Ky"


def test_speed_does_not_depend_on_number_of_secrets() -> None:
    chance = random.Random(1)
    lines = (base64.b64encode(chance.randbytes(30)).decode() for _ in range(700))
    text = "\n".join(str(uuid.UUID(int=chance.getrandbits(128))) for _ in range(8_000))
    one, many = KnownSecrets({"k": "one short value"}), KnownSecrets({"k": "\n".join(lines)})

    def took(known: KnownSecrets) -> float:
        begin = time.thread_time()
        assert known.replace(text, str.upper) == text
        return time.thread_time() - begin

    assert took(many) < 5 * took(one) + 0.1
