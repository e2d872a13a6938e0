"""Test parsing and formatting durations."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.config import duration
from meshkit.base.errors import UsageError


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("200ms", 0.2), ("10s", 10), ("5m", 300), ("1h", 3600), ("24h", 86400), ("7d", 604800), ("1h30m", 5400),
     ("1.5s", 1.5), ("250us", 0.00025), ("1s500ms", 1.5)],
)  # fmt: skip
def test_parse_returns_seconds(text: str, seconds: float) -> None:
    assert duration.parse(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text", ["", "10", "s", "10 s", "-1s", "+1s", "1e3s", "inf", "nan", "1.s", ".5s", "1S", "\u0661s", "1s\n"]
)
def test_parse_rejects_invalid_duration(text: str) -> None:
    with pytest.raises(ValueError, match="invalid duration"):
        duration.parse(text)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.2, "200ms"), (0.1, "100ms"), (1, "1s"), (90, "90s"), (300, "5m"), (3600, "1h"), (86400, "24h"), (604800, "7d"),
     (1.5, "1500ms")],
)  # fmt: skip
def test_format_uses_one_unit(seconds: float, text: str) -> None:
    assert duration.format_duration(seconds) == text


@given(microseconds=st.integers(1, 10**9))
def test_parse_reads_formatted_duration(microseconds: int) -> None:
    seconds = microseconds / 1e6
    assert duration.parse(duration.format_duration(seconds)) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("text", "words"), [("5", "--every: invalid duration '5'"), ("2h", "--every: 2h is out of range")]
)
def test_parse_option_reports_option(text: str, words: str) -> None:
    with pytest.raises(UsageError, match=words) as caught:
        duration.parse_option("--every", text, 1.0, 3600.0)
    assert caught.value.hint
    assert duration.parse_option("--every", "1h", 1.0, 3600.0) == 3600
