"""Test creating and changing IP packets, with scapy as the reference."""

from __future__ import annotations

import socket

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import ICMP, IP, UDP
from scapy.packet import Raw

from meshkit.lab.wan import ip_packets

A, B = "10.99.1.1", "10.99.2.1"


def udp(ttl: int = 64, size: int = 100) -> bytes:
    """Return a UDP packet with a correct checksum."""
    return bytes(IP(src=A, dst=B, ttl=ttl, flags="DF") / UDP(sport=1000, dport=2000) / Raw(b"x" * size))


def fields(packet: bytes) -> IP:
    """Parse a packet and verify the checksum of its header."""
    assert ip_packets.checksum(packet[: (packet[0] & 15) * 4]) == 0
    return IP(packet)


def test_source_and_destination_return_addresses() -> None:
    assert (ip_packets.source(udp()), ip_packets.destination(udp())) == (socket.inet_aton(A), socket.inet_aton(B))


@pytest.mark.parametrize(
    ("packet", "expected"),
    [
        pytest.param(udp(), True, id="a whole packet is"),
        pytest.param(udp()[:19], False, id="half a header is not"),
        pytest.param(b"\x60" + udp()[1:], False, id="version 6 is not"),
        pytest.param(b"", False, id="nothing is not"),
    ],
)
def test_is_ipv4_needs_complete_header(packet: bytes, expected: bool) -> None:  # noqa: FBT001 - a table's column
    # The kernel also sends IPv6 packets, which the lab's WAN ignores.
    assert ip_packets.is_ipv4(packet) is expected


@given(st.integers(2, 255), st.integers(0, 0xFFFF))
def test_decrement_ttl_updates_checksum(ttl: int, identification: int) -> None:
    # Only the TTL and the checksum change.
    before = bytes(IP(src=A, dst=B, ttl=ttl, id=identification) / UDP())
    after = ip_packets.decrement_ttl(before)
    assert after is not None
    assert fields(after).ttl == ttl - 1
    assert after[:8] + after[9:10] + after[12:] == before[:8] + before[9:10] + before[12:]


@pytest.mark.parametrize("ttl", [0, 1])
def test_expired_ttl_causes_icmp_error(ttl: int) -> None:
    """The error contains the header and eight bytes of the packet (RFC 792)."""
    offender = udp(ttl)
    assert ip_packets.decrement_ttl(offender) is None
    answer = ip_packets.time_exceeded(offender)
    assert answer is not None
    parsed = fields(answer)
    assert (parsed.src, parsed.dst) == (socket.inet_ntoa(ip_packets.ROUTER), A)
    assert (parsed[ICMP].type, parsed[ICMP].code) == (11, 0)
    assert ip_packets.checksum(answer[20:]) == 0
    assert answer[28:] == offender[:28]


def test_large_packet_causes_icmp_error_with_mtu() -> None:
    answer = ip_packets.fragmentation_needed(udp(size=1400), 1400)
    assert answer is not None
    parsed = fields(answer)
    assert (parsed[ICMP].type, parsed[ICMP].code, parsed[ICMP].nexthopmtu) == (3, 4, 1400)
    assert ip_packets.checksum(answer[20:]) == 0


@pytest.mark.parametrize(
    ("kind", "answered"),
    [
        pytest.param(3, False, id="unreachable is an error"),
        pytest.param(11, False, id="time exceeded is an error"),
        pytest.param(8, True, id="an echo request is not"),
    ],
)
def test_icmp_errors_cause_no_icmp_errors(kind: int, answered: bool) -> None:  # noqa: FBT001 - a table's column
    # Without this rule, two routers could send errors to each other forever (RFC 1122, 3.2.2).
    packet = bytes(IP(src=A, dst=B, ttl=1) / ICMP(type=kind))
    assert (ip_packets.time_exceeded(packet) is not None) is answered


@given(st.binary(max_size=100))
def test_packet_with_checksum_sums_to_zero(data: bytes) -> None:
    # RFC 1071 uses this property to verify checksums.
    data += b"\0" * (len(data) % 2)
    assert ip_packets.checksum(data + ip_packets.checksum(data).to_bytes(2, "big")) == 0
