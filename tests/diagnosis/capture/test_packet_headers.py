"""Test that scapy, which is slow, parses as little as possible.

Test parsing IP and TCP headers.
"""

from __future__ import annotations

import struct
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import IP, TCP, UDP
from scapy.layers.inet6 import IPv6
from scapy.layers.l2 import Ether

from diagnosis.capture.files import ppp
from meshkit.diagnosis.capture import packet_headers
from meshkit.diagnosis.capture.packet_headers import SkippedError, TcpSegment
from meshkit.diagnosis.capture.pod.captured_packets import Packet


def test_beacon_is_not_parsed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packet_headers, "_load_parsers", pytest.fail)
    assert packet_headers.find_rare_ip(b"\0\0\x08\0\0\0\0\0\x80\0" + bytes(200), packet_headers.RADIOTAP) is None


def test_parser_stops_at_ip() -> None:
    frame = ppp(bytes(IP(src="192.0.2.1", dst="192.0.2.2") / TCP()))
    assert packet_headers.find_rare_ip(frame, packet_headers.PPP) == 2
    assert TCP not in packet_headers._load_parsers()[packet_headers.PPP](frame)


def test_repeated_frame_is_parsed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    frame = ppp(bytes(IP(src="192.0.2.1", dst="192.0.2.3")))
    assert packet_headers.find_rare_ip(frame, packet_headers.PPP) == 2
    monkeypatch.setattr(packet_headers, "_load_parsers", pytest.fail)
    assert packet_headers.find_rare_ip(frame, packet_headers.PPP) == 2


V4 = IP(src="10.0.0.1", dst="10.0.0.2")
V6 = IPv6(src="fd00::1", dst="fd00::2")
DATA = TCP(sport=40000, dport=443, flags="PA", seq=7, ack=9, window=512) / b"payload"


def decoded(packet: Any, size: int | None = None) -> TcpSegment:
    data = bytes(packet)
    return packet_headers.parse_segment(Packet(1, None, len(data) if size is None else size, data))


@pytest.mark.parametrize("ip", [V4, V6], ids=["IPv4", "IPv6"])
def test_segment_fields_are_parsed(ip: Any) -> None:
    found = decoded(ip / DATA)
    assert (found.source_port, found.destination_port, found.sequence) == (40000, 443, 7)
    assert (found.window, found.length, found.payload, found.mss) == (512, 7, b"payload", None)


def test_options_are_skipped() -> None:
    header = bytearray(bytes(V4 / DATA))
    with_options = bytes((header[0] + 1,)) + bytes(header[1:2]) + struct.pack("!H", len(header) + 4) + header[4:20]
    found = decoded(with_options + b"\x01\x01\x01\0" + header[20:])
    assert found.payload == b"payload"


@pytest.mark.parametrize(
    ("options", "mss"),
    [
        ([("MSS", 1460)], 1460),
        ([("WScale", 7)], None),
        ([], None),
    ],
)
def test_mss_is_read_from_syn(options: list[Any], mss: int | None) -> None:
    assert decoded(V4 / TCP(flags="S", options=options)).mss == mss


def test_length_comes_from_header() -> None:
    data = bytes(V4 / TCP(flags="A") / (b"x" * 1000))
    assert decoded(data[:60], len(data)).length == 1000
    assert decoded(bytes(V4 / TCP(flags="A")) + b"\0" * 6).length == 0


def test_offloaded_packet_uses_captured_length() -> None:
    # Packets over 64 KiB have a length of 0 in the header.
    data = bytearray(bytes(V4 / TCP(flags="A") / b"x"))
    data[2:4] = b"\0\0"
    assert decoded(bytes(data), 100_000).length == 100_000 - 40


@pytest.mark.parametrize(
    ("packet", "reason"),
    [
        pytest.param(bytes(V4 / UDP()), packet_headers.NOT_TCP, id="UDP"),
        pytest.param(bytes(V6 / UDP()), packet_headers.NOT_TCP, id="UDP over IPv6"),
        pytest.param(bytes(IP(frag=9, proto=6) / (b"x" * 40)), packet_headers.PART_OF_A_PACKET, id="a fragment"),
        pytest.param(bytes(V4 / DATA)[:39], packet_headers.CUT_SHORT, id="TCP cut"),
        pytest.param(bytes(V4 / DATA)[:15], packet_headers.CUT_SHORT, id="IP cut"),
        pytest.param(bytes(V6 / DATA)[:39], packet_headers.CUT_SHORT, id="IPv6 cut"),
        pytest.param(b"\x42" + bytes(V4 / DATA)[1:], packet_headers.CUT_SHORT, id="an IP header of 8 bytes"),
        pytest.param(bytes(V4 / TCP(dataofs=2)), packet_headers.CUT_SHORT, id="a TCP header of 8 bytes"),
        pytest.param(b"\x95" + bytes(V4 / DATA)[1:], packet_headers.NOT_IP, id="IP version 9"),
    ],
)
def test_skipped_packet_has_reason(packet: bytes, reason: str) -> None:
    with pytest.raises(SkippedError, match=f"^{reason}$"):
        decoded(packet)


@given(st.binary(max_size=120), st.integers(0, 1 << 17))
def test_random_bytes_are_parsed_or_skipped(data: bytes, size: int) -> None:
    with suppress(SkippedError):
        assert decoded(data, size).length >= 0


ETHER = Ether(src="02:00:00:00:00:01", dst="02:00:00:00:00:02")
