"""Test traces on loopback. Traces across routers are tested in integration/probes/test_path.py."""

from __future__ import annotations

import socket
import struct
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import IP, TCP
from scapy.layers.inet6 import IPv6

from linux_only import needs_linux, require_root
from meshkit.probes.mechanisms.path import PathTarget, build_syn
from meshkit.probes.transport import icmp_packets
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.once import observe


@pytest.mark.parametrize("method", ["tcp", "icmp"])
@needs_linux("path probes")
def test_local_target_is_one_hop_away(method: str) -> None:
    require_root("path probes")
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        sample = observe(PathTarget("127.0.0.1", port, method))
    assert (sample.reason, sample.rtt_source) == ("ok", "kernel")
    assert [answer.rpartition(" ")[0].rpartition(" ")[0] for answer in sample.answers or ()] == ["1 127.0.0.1"]


@needs_linux("path probes")
def test_traces_close_descriptors() -> None:
    resources = ProbeResources()
    try:
        observe(PathTarget("127.0.0.1", 1), resources=resources)
        before = len(list(Path("/dev/fd").iterdir()))
        for _ in range(30):
            observe(PathTarget("127.0.0.1", 1), resources=resources)
        assert len(list(Path("/dev/fd").iterdir())) == before
    finally:
        resources.close()


@given(st.integers(0, 2**32 - 1))
@pytest.mark.parametrize(("family", "header"), [(socket.AF_INET, IP), (socket.AF_INET6, IPv6)])
def test_syn_is_same_as_scapys(family: int, header: Any, sequence: int) -> None:
    source, target = ("10.0.0.1", "10.0.0.2") if family == socket.AF_INET else ("fd00::1", "fd00::2")
    tcp = TCP(sport=7, dport=443, seq=sequence, flags="S", window=64240, options=[("MSS", 1220)])
    expected = bytes(header(src=source, dst=target) / tcp)[-24:]
    assert build_syn(family, (source, 7), (target, 443), sequence) == expected


@pytest.mark.parametrize("wrong", [{"method": "udp"}, {"max_hops": 0}, {"max_hops": 65}])
def test_path_target_rejects_invalid_values(wrong: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="path: "):
        PathTarget("127.0.0.1", **wrong)


@given(st.sampled_from([4, 6]), st.integers(0, 255), st.integers(0, 255), st.binary(max_size=120))
def test_parse_error_accepts_any_bytes(version: int, kind: int, code: int, data: bytes) -> None:
    message = struct.pack("!BB", kind, code) + data
    notice = icmp_packets.parse_error(version, message)
    assert notice is None or notice.reason == icmp_packets.get_reason(version, kind, code) != ""
