"""Test the kernel's packet filter with an interpreter for classic BPF.

Test the capture program that runs in the gateway's pod.
"""

from __future__ import annotations

import errno
import os
import select
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pytest
from scapy.layers.inet import ICMP, IP, TCP, UDP, IPOption_NOP
from scapy.layers.inet6 import ICMPv6DestUnreach, ICMPv6EchoRequest, ICMPv6PacketTooBig, ICMPv6TimeExceeded, IPv6

from diagnosis.capture.traffic import Wire, hello, record, tls
from fakes.local_pods import adapt_command
from linux_only import needs_linux
from meshkit.diagnosis.capture.capture_container import PROGRAM
from meshkit.diagnosis.capture.pod import capture_program, captured_packets
from meshkit.diagnosis.capture.pod.capture_program import Pump
from meshkit.diagnosis.capture.pod.captured_packets import Packet, RecordReader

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


SOON_S = 20.0
CANARY = b"canary-77ab"


class Source:
    """A packet source that returns the test's packets instead of reading a socket."""

    def __init__(self, packets: list[Packet]) -> None:
        self._packets = packets
        self._ready, self._tell = os.pipe()
        os.write(self._tell, b"x")

    def fileno(self) -> int:
        return self._ready

    def packets(self) -> Iterator[Packet]:
        while self._packets:
            yield self._packets.pop(0)

    def count_dropped(self) -> int:
        return 7


class Running:
    """The capture program in a thread, with pipes for stdin and stdout."""

    def __init__(self, packets: list[Packet], deadline_s: float = SOON_S) -> None:
        inner_in, self.stdin = os.pipe()
        self.stdout, inner_out = os.pipe()
        os.set_blocking(inner_out, False)
        self._thread = threading.Thread(target=self._run, args=(packets, deadline_s, inner_in, inner_out))
        self._thread.start()

    def _run(self, packets: list[Packet], deadline_s: float, stdin: int, stdout: int) -> None:
        source: Any = Source(packets)
        with suppress(BrokenPipeError):
            Pump(stdin, stdout).run(source, time.monotonic() + deadline_s)
        os.close(stdout)

    def has_ended(self, within_s: float = SOON_S) -> bool:
        self._thread.join(within_s)
        return not self._thread.is_alive()

    def records(self) -> list[Any]:
        """Return all records that the program writes until it ends."""
        reader, found = RecordReader(), list[Any]()
        while select.select([self.stdout], [], [], SOON_S)[0] and (part := os.read(self.stdout, 1 << 16)):
            found += reader.feed(part)
        return found


def test_packets_are_truncated_and_counted() -> None:
    connection = Wire().handshake().say(80, record(hello()))
    connection.send(90, "PA", CANARY)
    run = Running(list(connection.packets))
    os.write(run.stdin, captured_packets.STOP)
    first, *packets, last = run.records()
    assert run.has_ended()
    assert [packet[:3] for packet in packets] == [packet[:3] for packet in connection.packets]
    assert packets[3].data == connection.packets[3].data
    assert not any(CANARY in packet.data for packet in packets)
    assert (first, last) == ({"lost": 7, "buffer": 0}, {"lost": 7, "buffer": 0, "ended": True})


def test_closed_stdin_ends_program() -> None:
    run = Running([])
    os.close(run.stdin)
    assert run.has_ended()
    assert run.records() == [{"lost": 7, "buffer": 0}]


def test_closed_stdout_ends_program(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture_program, "REPORT_S", 0.0)
    run = Running([])
    os.close(run.stdout)
    assert run.has_ended()


def test_missing_heartbeat_ends_program(monkeypatch: pytest.MonkeyPatch) -> None:
    # If the network of meshkit's machine fails, the connection to the pod stays open.
    monkeypatch.setattr(captured_packets, "SILENCE_S", 0.1)
    assert Running([]).has_ended()


def test_heartbeat_keeps_program_running(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(captured_packets, "SILENCE_S", 1.0)
    run = Running([])
    until = time.monotonic() + 1.5
    while time.monotonic() < until:
        os.write(run.stdin, captured_packets.HEARTBEAT)
        assert not run.has_ended(0.1)
    os.write(run.stdin, captured_packets.STOP)
    assert run.records()[-1]["ended"]


def test_deadline_ends_program() -> None:
    assert Running([], deadline_s=0.0).has_ended()


def test_packets_are_dropped_for_slow_reader(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(capture_program, "MAX_WAITING", 1000)
    run = Running(tls().packets * 50)
    os.write(run.stdin, captured_packets.STOP)
    _, *packets, last = run.records()
    assert packets
    assert len(packets) + last["lost"] - 7 == len(tls().packets) * 50
    assert sum(len(packet.data) for packet in packets) < 5000


@pytest.mark.parametrize("step", [1, 3, 16, 1000])
def test_records_can_arrive_in_any_pieces(step: int) -> None:
    packet = Packet(9, True, 1500, b"abcdef")  # noqa: FBT003 - fields of a tuple
    sent = captured_packets.pack_message(lost=1) + captured_packets.pack_packet(packet, 3)
    reader, found = RecordReader(), list[Any]()
    for place in range(0, len(sent), step):
        found += reader.feed(sent[place : place + step])
    assert found == [{"lost": 1}, packet._replace(data=b"abc")]


@pytest.mark.parametrize(
    "answer",
    [b"sh: python3: not found\n", b"\0" * 16, captured_packets.HEAD.pack(captured_packets.MESSAGE, 1, 0, 0) + b"{"],
)
def test_output_of_other_program_is_rejected(answer: bytes) -> None:
    with pytest.raises(ValueError, match=r"b'|Expecting"):
        list(RecordReader().feed(answer))


def run_command(stdin: bytes) -> subprocess.CompletedProcess[bytes]:
    """Run the pod's command with this Python and without installed packages."""
    argv = adapt_command(PROGRAM.create_loader_command('{"ports": [8443], "longest_s": 20}'))
    return subprocess.run(argv, input=stdin, capture_output=True, timeout=60, check=False)


@needs_linux("the program of a pod")
def test_command_needs_only_stdin() -> None:
    # The program gets all of its code on stdin. It may end with an error because capturing needs CAP_NET_RAW.
    done = run_command(PROGRAM.archive + captured_packets.STOP)
    found: list[Any] = list(RecordReader().feed(done.stdout))
    assert done.returncode == 0, done.stderr
    assert found[0].get("errno") in {errno.EPERM, errno.EACCES} or "ended" in found[-1]


def test_truncated_archive_ends_command() -> None:
    assert run_command(PROGRAM.archive[:500]).returncode == 1
