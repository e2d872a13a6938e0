"""Test the kernel's packet filter with an interpreter for classic BPF."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import pytest
from scapy.layers.inet import ICMP, IP, TCP, UDP, IPOption_NOP
from scapy.layers.inet6 import ICMPv6DestUnreach, ICMPv6EchoRequest, ICMPv6PacketTooBig, ICMPv6TimeExceeded, IPv6

from meshkit.diagnosis.capture.pod import capture_program

V4, V6 = IP(src="10.0.0.1", dst="10.0.0.2"), IPv6(src="fd00::1", dst="fd00::2")
ETHERNET = 1
TIMESTAMPS = [("Timestamp", (1, 2))]


class OutsideError(Exception):
    """Raised if an instruction reads beyond the end of a packet. The kernel drops such a packet."""


def load(packet: bytes, place: int, size: int) -> int:
    if place + size > len(packet):
        raise OutsideError
    return int.from_bytes(packet[place : place + size], "big")


@dataclass
class Machine:
    """An interpreter for the BPF instructions in the filter."""

    packet: bytes
    around: dict[int, int]
    at: int = 0
    a: int = 0
    x: int = 0

    def load(self, k: int, size: int) -> None:
        self.a = load(self.packet, k, size)

    def look(self, k: int) -> None:
        self.a = self.around[k]

    def header(self, k: int) -> None:
        self.x = 4 * (load(self.packet, k, 1) & 15)

    def put(self, name: str, value: int) -> None:
        setattr(self, name, value)

    def jump(self, by: int) -> None:
        self.at += by


STEPS: dict[int, Callable[[Machine, int, int, int], None]] = {
    0x20: lambda m, _yes, _no, k: m.look(k),
    0x28: lambda m, _yes, _no, k: m.load(k, 2),
    0x30: lambda m, _yes, _no, k: m.load(k, 1),
    0x48: lambda m, _yes, _no, k: m.load(m.x + k, 2),
    0x50: lambda m, _yes, _no, k: m.load(m.x + k, 1),
    0xB1: lambda m, _yes, _no, k: m.header(k),
    0x01: lambda m, _yes, _no, k: m.put("x", k),
    0x0C: lambda m, _yes, _no, _k: m.put("a", m.a + m.x),
    0x54: lambda m, _yes, _no, k: m.put("a", m.a & k),
    0x74: lambda m, _yes, _no, k: m.put("a", m.a >> k),
    0x15: lambda m, yes, no, k: m.jump(yes if m.a == k else no),
    0x45: lambda m, yes, no, k: m.jump(yes if m.a & k else no),
    0x04: lambda m, _yes, _no, k: m.put("a", m.a + k),
    0x64: lambda m, _yes, _no, k: m.put("a", m.a << k),
    0x07: lambda m, _yes, _no, _k: m.put("x", m.a),
    0x87: lambda m, _yes, _no, _k: m.put("a", m.x),
}


def kept(program: capture_program.FilterProgram, packet: bytes, *, device: int = ETHERNET) -> int:
    """Return how many bytes of a packet the kernel copies."""
    protocol = 0x86DD if packet[:1] and packet[0] >> 4 == 6 else 0x0800
    machine = Machine(packet, {capture_program.PROTOCOL: protocol, capture_program.DEVICE_TYPE: device})
    try:
        while True:
            code, yes, no, k = program[machine.at]
            if code in {capture_program.RETURN, capture_program.RETURN_A}:
                return min(k if code == capture_program.RETURN else machine.a, len(packet))
            machine.at += 1
            STEPS[code](machine, yes, no, k)
    except OutsideError:
        return 0


def program(*ports: int) -> capture_program.FilterProgram:
    return capture_program.create_filter(ports)


@pytest.mark.parametrize("ip", [V4, V6], ids=["IPv4", "IPv6"])
@pytest.mark.parametrize("ports", [(8443,), (443, 8443), (1, 443, 8443, 20000)])
class TestPorts:
    """Test the packet filter with different numbers of ports."""

    def test_packet_to_port_is_copied(self, ip: Any, ports: Sequence[int]) -> None:
        packet = bytes(ip / TCP(sport=40000, dport=8443, flags="PA") / (b"x" * 2000))
        assert kept(program(*ports), packet) == len(packet)

    def test_only_headers_from_port_are_copied(self, ip: Any, ports: Sequence[int]) -> None:
        head = bytes(ip / TCP(sport=8443, dport=40000, flags="PA", options=TIMESTAMPS))
        assert kept(program(*ports), head + b"x" * 2000) == len(head)

    def test_other_ports_are_dropped(self, ip: Any, ports: Sequence[int]) -> None:
        assert kept(program(*ports), bytes(ip / TCP(sport=40000, dport=8503))) == 0

    def test_udp_is_dropped(self, ip: Any, ports: Sequence[int]) -> None:
        assert kept(program(*ports), bytes(ip / UDP(sport=8443, dport=8443))) == 0


WITH_OPTIONS = IP(src="10.0.0.1", dst="10.0.0.2", options=[IPOption_NOP()] * 8)
ERRORS = {
    "unreachable": V4 / ICMP(type=3, code=4) / V4,
    "time exceeded": V4 / ICMP(type=11) / V4,
    "IP options": WITH_OPTIONS / ICMP(type=3) / WITH_OPTIONS,
    "IPv6 unreachable": V6 / ICMPv6DestUnreach() / V6,
    "IPv6 too big": V6 / ICMPv6PacketTooBig() / V6,
    "IPv6 time exceeded": V6 / ICMPv6TimeExceeded() / V6,
}


@pytest.mark.parametrize("error", ERRORS.values(), ids=ERRORS)
def test_icmp_error_is_copied_up_to_quoted_sequence_number(error: Any) -> None:
    code = program(443, 8443)
    for segment in (TCP(sport=40000, dport=8443), TCP(sport=443, dport=40000)):
        assert kept(code, bytes(error / segment / (b"x" * 500))) == len(error) + 8
    assert kept(code, bytes(error / TCP(sport=40000, dport=8503))) == 0
    assert kept(code, bytes(error / UDP(sport=8443, dport=8443))) == 0


@pytest.mark.parametrize(
    "head",
    [V4 / ICMP(type=8) / V4, V6 / ICMPv6EchoRequest() / V6, V4 / ICMP(type=3) / IP(dst="10.0.0.2", frag=9, proto=6)],
    ids=["ping", "IPv6 ping", "quoted fragment"],
)
def test_other_icmp_is_dropped(head: Any) -> None:
    assert kept(program(8443), bytes(head / TCP(dport=8443))) == 0


def test_packet_between_gateway_ports_is_copied() -> None:
    packet = bytes(V4 / TCP(sport=443, dport=8443) / (b"x" * 500))
    assert kept(program(443, 8443), packet) == len(packet)


def test_large_packet_is_truncated() -> None:
    packet = bytes(V4 / TCP(sport=40000, dport=8443) / (b"x" * 60000))
    assert kept(program(8443), packet) == capture_program.MAX_LENGTH


def test_loopback_is_dropped() -> None:
    assert kept(program(8443), bytes(V4 / TCP(dport=8443)), device=capture_program.LOOPBACK) == 0


def test_later_fragments_are_dropped() -> None:
    assert kept(program(8443), bytes(IP(frag=100, proto=6) / TCP(dport=8443))) == 0


def test_truncated_packet_is_dropped() -> None:
    assert kept(program(8443), bytes(V4)) == 0


def test_jumps_stay_within_program() -> None:
    # The kernel rejects programs with jumps beyond their end.
    for count in range(1, capture_program.MAX_PORTS + 1):
        code = program(*range(1, count + 1))
        for place, (operation, yes, no, _) in enumerate(code):
            farthest = max(yes, no)
            assert farthest < 256
            assert place + 1 + farthest < len(code) or operation in {0x06, 0x16}


@pytest.mark.parametrize("ports", [(), tuple(range(1, 18))])
def test_invalid_number_of_ports_is_rejected(ports: tuple[int, ...]) -> None:
    with pytest.raises(ValueError, match="expected 1 to 16"):
        capture_program.create_filter(ports)
