"""Test reading capture files, and that a written file has only the connections with the selected SNI."""

from __future__ import annotations

import gzip
import struct
from io import BufferedReader, BytesIO
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from scapy.layers.inet import IP, TCP
from scapy.layers.inet6 import IPv6, IPv6ExtHdrHopByHop
from scapy.layers.l2 import CookedLinux, CookedLinuxV2, Ether
from scapy.utils import PcapNgWriter, PcapWriter

from diagnosis.capture import files
from diagnosis.capture.traffic import BACKEND, Wire, extension, hello, record, tls
from fuzz.mutation import mutate
from fuzz.targets import capture_file
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture import connection_table
from meshkit.diagnosis.capture.capture_session import CaptureSession, Result, read_file, read_stream
from meshkit.diagnosis.capture.pod.captured_packets import Packet
from meshkit.diagnosis.capture.traffic_type import Hello

WIRE = tls(protocols=("h2",))


def write(path: Path, writer: Any = PcapWriter, **options: Any) -> Path:
    """Write Ethernet frames with scapy."""
    with writer(str(path), **options) as file:
        for packet in WIRE.packets:
            frame = Ether(src="02:00:00:00:00:01", dst="02:00:00:00:00:02") / IP(packet.data)
            frame.time = packet.time_ns / 1e9
            file.write(frame)
    return path


@pytest.mark.parametrize(
    ("writer", "options"),
    [
        pytest.param(PcapWriter, {"sync": True}, id="pcap"),
        pytest.param(PcapWriter, {"nano": True, "sync": True}, id="pcap with nanoseconds"),
        pytest.param(PcapWriter, {"endianness": ">", "sync": True}, id="pcap of a big-endian machine"),
        pytest.param(PcapWriter, {"gz": True, "sync": True}, id="gzipped"),
        pytest.param(PcapNgWriter, {}, id="pcapng"),
    ],
)
def test_supported_formats_are_read(tmp_path: Path, writer: Any, options: dict[str, Any]) -> None:
    result = read_file(write(tmp_path / "x", writer=writer, **options))
    (connection,) = result.connections
    assert (connection.hello.server_name, result.packets) == (BACKEND, len(WIRE.packets))
    assert connection.to_server_ns == pytest.approx(70_000_000, abs=2000)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "is empty"),
        (b"PK\x03\x04 a zip", "is not a capture file"),
        (b"\xd4\xc3\xb2\xa1\x02\0", "is not a capture file"),
        (b"\x0a\x0d\x0d\x0a\0\0", "is not a capture file"),
        (b"\x1f\x8bnot really", "is not a capture file"),
        (gzip.compress(b"a text", mtime=0), "is not a capture file"),
    ],
    ids=["empty", "a zip", "half a header of pcap", "and of pcapng", "no gzip", "a text, gzipped"],
)
def test_invalid_file_is_usage_error(tmp_path: Path, content: bytes, message: str) -> None:
    path = tmp_path / "x.pcap"
    path.write_bytes(content)
    with pytest.raises(UsageError, match=message):
        read_file(path)


@pytest.mark.parametrize("make", [Path.mkdir, lambda _: None], ids=["a folder", "nothing"])
def test_unreadable_path_is_usage_error(tmp_path: Path, make: Any) -> None:
    path = tmp_path / "x.pcap"
    make(path)
    with pytest.raises(UsageError, match=r"can't read .*x\.pcap|x\.pcap is not a capture file"):
        read_file(path)


def test_file_without_packets_has_empty_result(tmp_path: Path) -> None:
    path = tmp_path / "x.pcap"
    path.write_bytes(struct.pack("<IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 1))
    result = read_file(path)
    assert (result.packets, result.destinations, result.began, result.notes) == (0, {}, None, ())


def test_unsupported_link_type_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "x.pcap"
    path.write_bytes(
        struct.pack("<IHHiIII", 0xA1B2C3D4, 2, 4, 0, 0, 65535, 105) + struct.pack("<IIII4s", 1, 2, 4, 4, b"wifi")
    )
    with pytest.raises(UsageError, match="unsupported link type 105") as caught:
        read_file(path)
    assert "Ethernet" in caught.value.hint


@pytest.mark.parametrize(("kind", "direction"), [(CookedLinux, "in"), (CookedLinuxV2, "out")])
def test_linux_cooked_packets_have_directions(tmp_path: Path, kind: Any, direction: str) -> None:
    # Packets have the Linux cooked format if tcpdump captures on all interfaces.
    path = tmp_path / "x.pcap"
    with PcapWriter(str(path), sync=True) as file:
        for packet in WIRE.packets:
            by_client = packet.data[12:16] == WIRE.packets[0].data[12:16]
            file.write(kind(pkttype=4 if by_client == (direction == "out") else 0, proto=0x0800) / IP(packet.data))
    assert [where.direction for where in read_file(path).destinations] == [direction]


def test_packets_without_ip_are_counted(tmp_path: Path) -> None:
    path = tmp_path / "x.pcap"
    with PcapWriter(str(path), sync=True) as file:
        file.write(Ether(type=0x88CC) / b"\x02\x07\x04LLDP")
    assert read_file(path).skipped == {"not IP": 1}


def read(content: bytes) -> Result:
    return read_stream(BufferedReader(BytesIO(content)), "file", CaptureSession("file"))


@pytest.mark.parametrize("content", files.FILES.values(), ids=files.FILES)
def test_all_formats_give_the_same_connection(content: bytes) -> None:
    result = read(content)
    (found,) = result.connections
    assert found.hello == Hello(BACKEND, ("h2",), versions=("TLS 1.3",))
    assert (found.client.retransmissions, found.server.retransmissions, found.server.bytes) == (0, 1, 6)
    assert found.to_server_ns == pytest.approx(70_000_000, abs=2000)
    assert (result.packets, result.copies, result.notes) == (len(files.V4), 0, ())


@pytest.mark.parametrize(("sni", "counts"), [("backend.*", ["1"]), ("", [])])
def test_pattern_reports_the_open_connections_that_it_hides(sni: str, counts: list[str]) -> None:
    reused = Wire(client_port=40001)
    reused.send(10, "PA", b"request")
    reused.send(80, "PA", b"answer", by_client=False)
    session = CaptureSession("aks", sni)
    for packet in (*WIRE.packets, *reused.packets):
        session.take(packet)
    assert [note.rpartition(": ")[2] for note in session.result().notes] == counts


def test_name_in_second_segment_is_selected(tmp_path: Path) -> None:
    wire = Wire().handshake().say(80, record(hello(first=extension(51, bytes(1500)))))
    (tmp_path / "x").write_bytes(files.pcap(101, [(packet.time_ns, packet.data) for packet in wire.close(90).packets]))
    assert read_file(tmp_path / "x", "backend.*", count=5).packets == 5


def test_ipv6_extension_headers_are_skipped() -> None:
    packet = IPv6(src="fd00::1", dst="fd00::2") / IPv6ExtHdrHopByHop() / TCP(options=[("NOP", None), ("MSS", 1300)])
    assert read(files.pcap(101, [(0, bytes(packet))])).connections[0].client.mss == 1300


@given(st.integers(24, len(files.FILES["Ethernet"]) - 1))
def test_cut_file_keeps_whole_packets(size: int) -> None:
    ends = [len(files.pcap(1, files.ETHERNET[:number])) for number in range(len(files.ETHERNET))]
    result = read(files.FILES["Ethernet"][:size])
    assert (result.packets, bool(result.notes)) == (sum(end <= size for end in ends) - 1, size not in ends)


def test_drops_in_pcapng_are_lost_packets() -> None:
    statistics = b"".join(files.block(5, struct.pack("<I8xHHQ", 1, 5, 8, total)) for total in (2, 7))
    assert read(files.section(1, files.ETHERNET) + statistics).lost == 7


def test_unsupported_interface_does_not_hide_others() -> None:
    result = read(files.section(105, [(0, b"wifi")]) + files.FILES["sections"])
    assert (len(result.connections), result.skipped) == (1, {"not IP": 1})
    assert "link type 105" in result.notes[0]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (files.pcap(1, []) + struct.pack("<8xII", 1 << 31, 1 << 31), "the limit is 16 MiB"),
        (gzip.compress(files.section(1, []) + files.block(99, bytes(1 << 20)) * 50, mtime=0), "limit of 200 times"),
        (files.section(1, []) + files.block(6, struct.pack("<I16x", 9)), "unknown interface 9"),
        (files.section(1, [(1 << 70, b"")]), "time is out of range"),
    ],
    ids=["record", "expansion", "interface", "time"],
)
def test_error_names_damage_or_limit(content: bytes, message: str) -> None:
    with pytest.raises(MeshkitError, match=message):
        read(content)


def test_damaged_file_is_read_or_meshkit_error() -> None:
    chance = Random(1)
    for _ in range(500):
        capture_file.read(mutate(chance, capture_file.SEEDS, capture_file.WORDS))


class _Writer:
    def __init__(self) -> None:
        self.packets: list[Packet] = []

    def write(self, packet: Packet) -> None:
        self.packets.append(packet)


def written(*wires: Wire) -> list[Packet]:
    """Return the packets that are written for several connections."""
    writer: Any = _Writer()
    session = CaptureSession("aks", "backend.*", writer=writer)
    for packet in (packet for wire in wires for packet in wire.packets):
        session.take(packet)
    return list(writer.packets)


def _syn(port: int, *, sequence: int = 100) -> Wire:
    wire = Wire(client_port=port, sequence={True: sequence, False: 5000})
    wire.send(0, "S")
    return wire


def test_packets_of_selected_connections_are_written(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many connections without an SNI, as from a port scan, don't displace the selected connections."""
    monkeypatch.setattr(connection_table, "MAX_CONNECTIONS", 10)
    asked = [tls(client_port=port) for port in range(40_000, 40_020)]
    scan = [[_syn(50_000 + 20 * number + n) for n in range(20)] for number in range(len(asked))]
    other = tls("web.example", client_port=39_000)
    assert written(other, *(wire for wanted, syns in zip(asked, scan, strict=True) for wire in (*syns, wanted))) == [
        packet for wanted in asked for packet in wanted.packets
    ]


def test_packets_of_earlier_connection_on_port_are_dropped() -> None:
    wanted = tls()
    assert written(_syn(wanted.client_port, sequence=7), wanted) == wanted.packets
