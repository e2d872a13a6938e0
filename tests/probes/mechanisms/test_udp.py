"""Test UDP echo probes."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.mechanisms.udp import UdpTarget
from meshkit.probes.transport import timed_sockets
from meshkit.probes.transport.probe_resources import ProbeResources
from probes.once import CLOCK, observe

Reply = Callable[[socket.socket, bytes, tuple[str, int]], None]


@contextmanager
def server(reply: Reply, bound: socket.socket | None = None) -> Iterator[int]:
    """Start a UDP server that passes each datagram to ``reply``."""
    with bound or socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as endpoint:
        if bound is None:
            endpoint.bind(("127.0.0.1", 0))
        thread = threading.Thread(target=_serve, args=(endpoint, reply), daemon=True)
        thread.start()
        port = endpoint.getsockname()[1]
        try:
            yield port
        finally:
            with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as last:
                last.sendto(b"", ("127.0.0.1", port))
            thread.join(timeout=5)


def _serve(endpoint: socket.socket, reply: Reply) -> None:
    while True:
        data, sender = endpoint.recvfrom(65535)
        if not data:
            return
        reply(endpoint, data, sender)


def echo(endpoint: socket.socket, data: bytes, sender: tuple[str, int]) -> None:
    endpoint.sendto(data, sender)


def test_echo_has_kernel_round_trip() -> None:
    with server(echo) as port:
        sample = observe(UdpTarget("127.0.0.1", port))
    assert (sample.reason, sample.rtt_source) == ("ok", CLOCK)
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s < sample.phases["reply"]


def test_closed_port_is_refused() -> None:
    with server(echo) as port:
        pass
    sample = observe(UdpTarget("127.0.0.1", port))
    assert (sample.reason, sample.rtt_s) == ("refused", None)


def test_missing_echo_times_out() -> None:
    with server(lambda *_: None) as port:
        sample = observe(UdpTarget("127.0.0.1", port), timeout_s=0.1)
    assert (sample.reason, sample.rtt_s) == ("timeout_reply", None)


def test_late_and_duplicate_echoes_are_ignored() -> None:
    def late_first(endpoint: socket.socket, data: bytes, sender: tuple[str, int]) -> None:
        endpoint.sendto(data[:16] + os.urandom(16) + data[32:], sender)
        endpoint.sendto(data, sender)
        endpoint.sendto(data, sender)

    with server(late_first) as port:
        sample = observe(UdpTarget("127.0.0.1", port))
    assert sample.reason == "ok"


def test_datagrams_of_other_senders_are_ignored() -> None:
    def other(endpoint: socket.socket, data: bytes, sender: tuple[str, int]) -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as liar:
            liar.sendto(data, sender)
        echo(endpoint, data, sender)

    with server(other) as port:
        sample = observe(UdpTarget("127.0.0.1", port))
    assert sample.reason == "ok"


@given(st.binary(max_size=2000))
def test_random_bytes_are_no_echo(data: bytes) -> None:
    with server(lambda endpoint, _, sender: endpoint.sendto(data, sender)) as port:
        sample = observe(UdpTarget("127.0.0.1", port))
    assert (sample.reason, sample.rtt_s) == ("reply_garbage", None)


@pytest.mark.parametrize("step_ns", [3_600_000_000_000, -3_600_000_000_000, 5_000_000, -5_000_000])
def test_clock_change_causes_user_space_round_trip(monkeypatch: pytest.MonkeyPatch, step_ns: int) -> None:
    readings: list[timed_sockets.ClockReading] = []

    def stepped() -> timed_sockets.ClockReading:
        reading = read()
        readings.append(reading)
        # The clocks are read when the socket is created, before sending and after receiving.
        return reading if len(readings) < 3 else reading._replace(realtime=reading.realtime + step_ns)

    read = timed_sockets.read_clocks
    monkeypatch.setattr(timed_sockets, "read_clocks", stepped)
    with server(echo) as port:
        sample = observe(UdpTarget("127.0.0.1", port))
    assert (sample.reason, sample.rtt_source) == ("ok", "user")
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s <= sample.phases["reply"]


@given(st.integers(-(10**6), 10**6), st.integers(-(10**6), 10**6), st.integers(1, 10**6), st.integers(-(10**7), 10**7))
def test_kernel_round_trip_is_within_user_space_time(sent: int, received: int, elapsed: int, step: int) -> None:
    before = timed_sockets.ClockReading(10**12, 10**15, 100)
    after = timed_sockets.ClockReading(10**12 + elapsed, 10**15 + elapsed + step, 100)
    found = timed_sockets.get_round_trip_ns(before, 10**15 + sent, after, 10**15 + received)
    assert found is None or 0 < found <= elapsed + 2 * 100 + timed_sockets.SLACK_NS


@pytest.mark.parametrize("size", [0, 31, 65508])
def test_udp_target_rejects_invalid_size(size: int) -> None:
    with pytest.raises(ValueError, match="size"):
        UdpTarget("127.0.0.1", 7, size)


def test_udp_probes_close_descriptors() -> None:
    resources = ProbeResources()
    try:
        with server(echo) as port:
            observe(UdpTarget("127.0.0.1", port), resources=resources)
            before = len(list(Path("/dev/fd").iterdir()))
            for _ in range(2000):
                observe(UdpTarget("127.0.0.1", port), resources=resources)
            assert len(list(Path("/dev/fd").iterdir())) == before
    finally:
        resources.close()
