"""Test parsing and formatting durations and rates."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.config import units
from meshkit.base.config.units import format_rate, parse_rate
from meshkit.base.errors import UsageError


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("200ms", 0.2), ("10s", 10), ("5m", 300), ("1h", 3600), ("24h", 86400), ("7d", 604800), ("1h30m", 5400),
     ("1.5s", 1.5), ("250us", 0.00025), ("1s500ms", 1.5)],
)  # fmt: skip
def test_parse_returns_seconds(text: str, seconds: float) -> None:
    assert units.parse_duration(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text", ["", "10", "s", "10 s", "-1s", "+1s", "1e3s", "inf", "nan", "1.s", ".5s", "1S", "\u0661s", "1s\n"]
)
def test_parse_rejects_invalid_duration(text: str) -> None:
    with pytest.raises(ValueError, match="invalid duration"):
        units.parse_duration(text)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [(0.2, "200ms"), (0.1, "100ms"), (1, "1s"), (90, "90s"), (300, "5m"), (3600, "1h"), (86400, "24h"), (604800, "7d"),
     (1.5, "1500ms")],
)  # fmt: skip
def test_format_uses_one_unit(seconds: float, text: str) -> None:
    assert units.format_duration(seconds) == text


@given(microseconds=st.integers(1, 10**9))
def test_parse_reads_formatted_duration(microseconds: int) -> None:
    seconds = microseconds / 1e6
    assert units.parse_duration(units.format_duration(seconds)) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("text", "words"), [("5", "--every: invalid duration '5'"), ("2h", "--every: 2h is out of range")]
)
def test_parse_option_reports_option(text: str, words: str) -> None:
    with pytest.raises(UsageError, match=words) as caught:
        units.parse_duration_option("--every", text, 1.0, 3600.0)
    assert caught.value.hint
    assert units.parse_duration_option("--every", "1h", 1.0, 3600.0) == 3600


@pytest.mark.parametrize(
    ("text", "rate"), [("40mbit", 40e6), ("40Mbit/s", 40e6), (" 1.5 Gbit/s ", 1.5e9), ("500kbit", 500e3)]
)
def test_rate_is_parsed_as_bits_per_second(text, rate):
    assert parse_rate(text) == rate


@pytest.mark.parametrize(
    "text", ["", "40", "40mb", "40MB/s", "-1mbit", "0mbit", "1e3mbit", "2000gbit", "fast", "٤mbit"]
)
def test_invalid_rate_is_refused_with_examples(text):
    with pytest.raises(UsageError, match="invalid rate") as raised:
        parse_rate(text)

    assert "40mbit" in raised.value.hint


@pytest.mark.parametrize(
    ("rate", "text"),
    [
        (40e6, "40 Mbit/s"),
        (38_249_000, "38.2 Mbit/s"),
        (999_900_000, "1 Gbit/s"),
        (1500, "1.5 kbit/s"),
        (0, "0 kbit/s"),
    ],
)
def test_rate_is_formatted_with_three_digits(rate, text):
    assert format_rate(rate) == text
