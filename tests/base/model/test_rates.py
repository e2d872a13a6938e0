"""Test how rates are parsed and formatted."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.base.model.rates import format_rate, parse_rate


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
