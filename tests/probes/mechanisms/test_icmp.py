"""Test ICMP probes with this machine's kernel and with random packets."""

from __future__ import annotations

import socket
import struct
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from linux_only import needs_icmp, needs_linux
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms.icmp import IcmpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Sample
from meshkit.probes.transport import icmp_packets, icmp_sockets, timed_sockets
from meshkit.probes.transport.probe_resources import ProbeResources
from probes.once import CLOCK, SERIES, observe


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("size", [18, 56, 57, 1400])
@needs_icmp()
def test_reply_has_kernel_round_trip(host: str, size: int) -> None:
    sample = observe(IcmpTarget(host, size), timeout_s=1)
    assert (sample.reason, sample.rtt_source) == ("ok", CLOCK)
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s < sample.phases["reply"]


def test_missing_permission_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    class Refusing(socket.socket):
        def __init__(self, family: int = -1, kind: int = -1, proto: int = -1, fileno: int | None = None) -> None:
            if proto == socket.IPPROTO_ICMP:
                raise PermissionError(1, "Operation not permitted")
            super().__init__(family, kind, proto, fileno)

    monkeypatch.setattr(icmp_sockets.socket, "socket", Refusing)
    sample = observe(IcmpTarget("127.0.0.1"))
    assert (sample.reason, sample.rtt_s) == ("not_permitted", None)


@needs_linux("addresses in 127.0.0.0/8")
@needs_icmp()
def test_concurrent_probes_share_socket() -> None:
    samples: list[Sample] = []
    resources = ProbeResources()
    try:
        before = len(list(Path("/dev/fd").iterdir()))
        probes = [Probe(f"p{n}", SERIES, IcmpTarget(f"127.0.{n // 200}.{n % 200 + 1}"), 0.5) for n in range(1000)]
        Engine(resources, lambda _, sample: samples.append(sample)).run(probes, count=3)
        assert len(list(Path("/dev/fd").iterdir())) == before + 1
    finally:
        resources.close()
    assert len(samples) == 3000
    assert {(sample.reason, sample.rtt_source) for sample in samples} == {("ok", CLOCK)}


@needs_linux("packet timestamps")
@needs_icmp()
def test_timestamps_match_after_send_error() -> None:
    resources = ProbeResources()
    try:
        assert observe(IcmpTarget("127.0.0.1"), resources=resources).rtt_source == CLOCK
        assert observe(IcmpTarget("::ffff:127.0.0.1"), resources=resources, timeout_s=0.1).rtt_s is None
        with pytest.raises(OSError, match="too long"):
            resources.pings(socket.AF_INET).send((socket.AF_INET, ("127.0.0.1", 0)), 65520)
        assert observe(IcmpTarget("127.0.0.1"), resources=resources).rtt_source == CLOCK
    finally:
        resources.close()


@needs_icmp()
@given(st.binary(max_size=120))
def test_random_packets_are_ignored(data: bytes) -> None:
    resources = ProbeResources()
    try:
        shared = resources.pings(socket.AF_INET)
        ping = icmp_sockets.Ping(None, "127.0.0.1", bytes(56))
        shared._pending[1] = ping
        message = timed_sockets.Message(data, ("127.0.0.1", 0), 1, None)
        shared._handle_message(data, message)
        shared._handle_message(struct.pack("!BBHHH", 0, 0, 0, shared._ident, 1) + data, message)
        assert ping.reason in ("", "reply_garbage")
    finally:
        resources.close()


@pytest.mark.parametrize(
    ("version", "kind", "code", "reason"),
    [
        (4, 3, 1, "unreachable"),
        (4, 3, 13, "prohibited"),
        (4, 11, 0, "ttl_exceeded"),
        (4, 3, 4, "too_big"),
        (6, 1, 0, "unreachable"),
        (6, 1, 1, "prohibited"),
        (6, 3, 0, "ttl_exceeded"),
        (6, 2, 0, "too_big"),
    ],
)
def test_icmp_errors_have_reasons(version: int, kind: int, code: int, reason: str) -> None:
    assert icmp_packets.get_reason(version, kind, code) == reason


@pytest.mark.parametrize("size", [0, 17, 65508])
def test_icmp_target_rejects_invalid_size(size: int) -> None:
    with pytest.raises(ValueError, match="size"):
        IcmpTarget("127.0.0.1", size)
