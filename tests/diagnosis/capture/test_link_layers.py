"""Test that scapy, which is slow, parses as little as possible."""

from __future__ import annotations

import pytest
from scapy.layers.inet import IP, TCP

from diagnosis.capture.files import ppp
from meshkit.diagnosis.capture import packet_headers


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
