"""Test the options and properties of links, and delaying and dropping packets with given times and random numbers."""

from __future__ import annotations

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.errors import UsageError
from meshkit.lab.wan import Link, LinkChange, parse_delay, parse_loss, parse_mtu
from meshkit.lab.wan.wan_links import QUEUE_LIMIT, Direction, PacketQueue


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


DEVICE = 7


class Chance(random.Random):
    """A random number generator that returns given numbers.

    For ``uniform``, 0 is the start of the range and 1 is its end.
    """

    def __init__(self, *numbers: float) -> None:
        super().__init__()
        self._numbers = list(numbers)

    def random(self) -> float:
        return self._numbers.pop(0)

    def uniform(self, a: float, b: float) -> float:
        return a + (b - a) * self.random()


def test_packet_is_due_exactly_after_delay() -> None:
    schedule, direction = PacketQueue(Chance()), Direction(Link(delay_s=0.035))
    schedule.add(direction, b"packet", DEVICE, now=1.0)
    assert schedule.next_due() == pytest.approx(1.035)
    assert list(schedule.due(1.0349)) == []
    assert list(schedule.due(1.035)) == [(DEVICE, b"packet")]
    assert schedule.next_due() is None


def test_directions_are_independent() -> None:
    # A packet on a short link overtakes an earlier one on a long link.
    schedule = PacketQueue(Chance())
    schedule.add(Direction(Link(delay_s=0.2)), b"far", 1, now=0.0)
    schedule.add(Direction(Link(delay_s=0.01)), b"near", 2, now=0.1)
    assert list(schedule.due(1.0)) == [(2, b"near"), (1, b"far")]


def test_packets_of_one_direction_stay_in_order() -> None:
    # The second packet has less jitter, but it must not overtake the first packet.
    schedule, direction = PacketQueue(Chance(1.0, 0.0)), Direction(Link(delay_s=0.03, jitter_s=0.01))
    schedule.add(direction, b"1", DEVICE, now=0.0)
    schedule.add(direction, b"2", DEVICE, now=0.001)
    assert list(schedule.due(0.0399)) == []
    assert list(schedule.due(0.0401)) == [(DEVICE, b"1"), (DEVICE, b"2")]


def test_jitter_over_delay_means_immediately() -> None:
    schedule, direction = PacketQueue(Chance(0.0)), Direction(Link(delay_s=0.01, jitter_s=0.05))
    schedule.add(direction, b"packet", DEVICE, now=5.0)
    assert schedule.next_due() == pytest.approx(5.0)


def test_lost_packets_are_dropped() -> None:
    """The random numbers are below, equal to and above the loss rate. Only the first packet is lost."""
    schedule, direction = PacketQueue(Chance(0.09, 0.1, 0.5)), Direction(Link(loss=0.1))
    for packet in (b"lost", b"at", b"above"):
        schedule.add(direction, packet, DEVICE, now=0.0)
    assert [packet for _, packet in schedule.due(0.0)] == [b"at", b"above"]


def test_cut_drops_packets_in_flight() -> None:
    schedule, direction = PacketQueue(Chance()), Direction(Link(delay_s=0.1))
    schedule.add(direction, b"under way", DEVICE, now=0.0)
    direction.link = Link(delay_s=0.1, cut=True)
    schedule.add(direction, b"later", DEVICE, now=0.05)
    assert list(schedule.due(1.0)) == []


def test_full_queue_drops_new_packets() -> None:
    schedule, direction = PacketQueue(Chance()), Direction(Link(delay_s=1.0))
    for _ in range(QUEUE_LIMIT + 1):
        schedule.add(direction, b"p", DEVICE, now=0.0)
    assert len(list(schedule.due(1.0))) == QUEUE_LIMIT
    schedule.add(direction, b"p", DEVICE, now=1.0)
    assert len(list(schedule.due(2.0))) == 1


@given(
    st.lists(st.tuples(st.floats(0, 0.02), st.floats(0, 1)), min_size=1, max_size=50),
    st.floats(0, 0.1),
    st.floats(0, 0.1),
)
def test_order_and_delay_with_any_jitter(steps: list[tuple[float, float]], delay_s: float, jitter_s: float) -> None:
    """Each packet is due at most the maximum delay after it was added, and never before an earlier packet."""
    schedule = PacketQueue(Chance(*(place for _, place in steps)))
    direction = Direction(Link(delay_s=delay_s, jitter_s=jitter_s))
    now = 0.0
    for number, (gap, _) in enumerate(steps):
        now += gap
        schedule.add(direction, bytes([number]), DEVICE, now)
        assert now <= direction.last_due <= now + delay_s + jitter_s + 1e-9
    assert [packet[0] for _, packet in schedule.due(now + delay_s + jitter_s + 1)] == list(range(len(steps)))


def test_rate_spaces_packets_and_drops_those_beyond_the_buffer():
    queue = PacketQueue()
    direction = Direction(Link(rate=1_000_000))
    for _ in range(100):
        queue.add(direction, bytes(1000), 1, now=0.0)

    assert len(list(queue.due(0.025))) == 3  # each packet takes 8 ms
    assert len(list(queue.due(10.0))) == 4  # the buffer holds 50 ms
