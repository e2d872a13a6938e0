"""Test parsing the options for links, and changing the properties of a link."""

from __future__ import annotations

import pytest

from meshkit.base.errors import UsageError
from meshkit.lab.wan import Link, LinkChange, parse_delay, parse_loss, parse_mtu


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("35ms", 0.035), ("0.2s", 0.2), ("500us", 0.0005), ("0ms", 0.0), (" 1.5ms ", 0.0015), ("10s", 10.0)],
)
def test_parse_delay_returns_seconds(text: str, seconds: float) -> None:
    assert parse_delay(text) == pytest.approx(seconds)


@pytest.mark.parametrize(
    "text",
    [
        pytest.param("35", id="no unit"),
        pytest.param("-5ms", id="negative"),
        pytest.param("11s", id="over ten seconds"),
        pytest.param("ms", id="no number"),
        pytest.param("1e3ms", id="exponent"),
        pytest.param("35 ms", id="blank inside"),
        pytest.param("", id="empty"),
    ],
)
def test_parse_delay_rejects_invalid_value(text: str) -> None:
    """The hint contains an example of a valid delay."""
    with pytest.raises(UsageError, match="invalid delay") as raised:
        parse_delay(text)
    assert "35ms" in raised.value.hint


@pytest.mark.parametrize(
    ("text", "share"), [("0.1%", 0.001), ("0.001", 0.001), ("100%", 1.0), ("0", 0.0), ("2%", 0.02)]
)
def test_parse_loss_returns_fraction(text: str, share: float) -> None:
    assert parse_loss(text) == pytest.approx(share)


@pytest.mark.parametrize("text", ["101%", "2", "-1%", "x", "%", ""])
def test_parse_loss_rejects_invalid_value(text: str) -> None:
    with pytest.raises(UsageError, match="invalid packet loss"):
        parse_loss(text)


@pytest.mark.parametrize(("text", "mtu"), [("576", 576), ("1400", 1400), ("1500", 1500)])
def test_parse_mtu_returns_bytes(text: str, mtu: int) -> None:
    assert parse_mtu(text) == mtu


@pytest.mark.parametrize("text", ["575", "1501", "0", "-1", "1400b", ""])
def test_parse_mtu_rejects_invalid_value(text: str) -> None:
    with pytest.raises(UsageError, match="invalid MTU"):
        parse_mtu(text)


def test_change_keeps_other_properties() -> None:
    """None keeps a property. The values 0 and False replace it."""
    link = Link(delay_s=0.035, jitter_s=0.002, loss=0.1, mtu=1400, cut=True)
    assert LinkChange(loss=0.0).applied(link) == Link(delay_s=0.035, jitter_s=0.002, loss=0.0, mtu=1400, cut=True)
    assert LinkChange(cut=False).applied(link).cut is False
    assert LinkChange().applied(link) == link
