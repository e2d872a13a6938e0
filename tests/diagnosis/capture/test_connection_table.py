"""Test the table of captured connections, in which packets count once, however many interfaces recorded them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture import files
from diagnosis.capture.test_capture_session import read
from diagnosis.capture.traffic import TRUST, Wire, cut, tls
from meshkit.diagnosis.capture.connection_table import Table, Totals
from meshkit.diagnosis.capture.pod.captured_packets import Packet


def filled(*wires: Wire, table: Table | None = None) -> Table:
    table = table or Table()
    for wire in wires:
        for packet in wire.packets:
            table.add(packet)
    return table


def by_label(table: Table) -> dict[tuple[str, str], Totals]:
    return {(where.direction, where.traffic_type.label): totals for where, totals in table.destinations().items()}


def test_connections_are_counted_by_destination() -> None:
    found = by_label(
        filled(
            *(tls(client_port=port) for port in (40001, 40002)),
            tls("s0.server.eks.consul", ("consul/wan-gossip/packet",), client_port=40003, out=True, server_port=443),
            tls("server.eks.consul", ("consul/rpc-multi",), client_port=40004, out=True, server_port=443),
        )
    )
    assert {where: totals.connections for where, totals in found.items()} == {
        ("in", "service backend in aks"): 2,
        ("out", "WAN gossip to eks"): 1,
        ("out", "server RPC in eks"): 1,
    }


def test_totals_of_destination() -> None:
    first, second = tls(client_port=40001), Wire(client_port=40002).handshake(to_server=10)
    second.say(80, tls().packets[3].data[40:])
    second.send(90, "RA", by_client=False)
    (totals,) = by_label(filled(first, second)).values()
    assert (totals.states["closed"], totals.states["reset"], totals.server.resets) == (1, 1, 1)
    assert (totals.to_server.count, round(totals.to_server.least, 3), round(totals.to_server.most, 3)) == (
        2,
        0.01,
        0.07,
    )
    assert (totals.client.mss, totals.server.mss) == (1460, 1400)


def test_pattern_selects_connections() -> None:
    table = filled(
        tls(client_port=40001),
        tls(f"web.default.aks.internal.{TRUST}", client_port=40002),
        Wire(client_port=40003).handshake(),
        table=Table(name="BACKEND.*"),
    )
    assert [connection.client_port for connection in table.connections()] == [40001]
    assert len(table.destinations()) == 1


def test_totals_include_forgotten_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshkit.diagnosis.capture.connection_table.MAX_CONNECTIONS", 3)
    table = Table()
    filled(Wire(client_port=50000).handshake(), table=table)
    filled(*(tls(client_port=40000 + n) for n in range(10)), table=table)
    listed = [connection.client_port for connection in table.connections()]
    assert 50000 in listed
    assert (len(listed), table.forgotten) == (3, 8)
    assert by_label(table)["in", "service backend in aks"].connections == 10


def test_reused_port_is_new_connection() -> None:
    first, second = tls(), tls()
    second.packets = [p._replace(time_ns=p.time_ns + 1_000_000_000) for p in _later(50_000).packets]
    table = filled(first, second)
    (totals,) = table.destinations().values()
    assert (totals.connections, totals.client.retransmissions) == (2, 0)
    assert (len(list(table.connections())), table.forgotten) == (1, 1)


def test_unlisted_connections_count_only_if_sni_matches(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshkit.diagnosis.capture.connection_table.MAX_CONNECTIONS", 1)
    table = filled(tls("other.example", client_port=40001), tls(client_port=40002), table=Table(name="backend.*"))
    assert (len(list(table.connections())), table.forgotten) == (1, 0)


def test_reused_ports_do_not_increase_memory() -> None:
    table = filled(*(_later(50_000 + 5000 * n) for n in range(20)))
    assert (len(table._connections), len(table._ended)) == (1, 1)
    assert by_label(table)["in", "service backend in aks"].connections == 20


def _later(sequence: int) -> Wire:
    wire = Wire()
    wire.sequence = {True: sequence, False: sequence + 70_000}
    return wire.handshake().say(80, tls().packets[3].data[40:]).close(200)


def test_truncated_hello_is_reported() -> None:
    table = Table()
    for packet in cut(tls().packets, 96):
        table.add(packet)
    assert [where.traffic_type.label for where in table.destinations()] == ["truncated ClientHello"]


def test_skipped_packets_are_counted_by_reason() -> None:
    table = Table()
    table.add(Packet(1, None, 60, b"\x45" + b"\0" * 40))
    table.add(Packet(2, None, 60, b"\x45"))
    table.add(Packet(1, None, 60, b"\0" * 40))
    assert table.skipped == {"not TCP": 1, "cut short": 1, "not IP": 1}
    assert (table.packets, table.bytes, table.first_ns, table.last_ns) == (3, 180, 1, 2)


def test_number_of_destinations_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("meshkit.diagnosis.capture.connection_table.MAX_DESTINATIONS", 2)
    found = by_label(filled(*(tls(f"n{n}.example", client_port=40000 + n) for n in range(5))))
    assert {where: totals.connections for where, totals in found.items()} == {
        ("in", "name n0.example"): 1,
        ("in", "name n1.example"): 1,
        ("in", "other"): 3,
    }


def test_earlier_connections_are_grouped_by_peer() -> None:
    wires = [Wire(client_port=40001), Wire(client_port=40002, out=True, server_port=443)]
    for wire in wires:
        wire.send(0, "A")
    peers = {where.direction: where.peer for where in filled(*wires).destinations()}
    assert peers == {"in": bytes((10, 0, 0, 1)), "out": bytes((10, 0, 0, 2))}


PACKETS = [packet for n in range(4) for packet in tls(client_port=40000 + n, v6=n % 2 == 0).packets]


@given(st.data())
def test_any_packets_are_accepted(data: st.DataObject) -> None:
    table = Table()
    for packet in data.draw(st.lists(st.sampled_from(PACKETS), max_size=30)):
        content = bytearray(packet.data[: data.draw(st.integers(0, len(packet.data)))])
        for _ in range(data.draw(st.integers(0, 3))) if content else ():
            content[data.draw(st.integers(0, len(content) - 1))] = data.draw(st.integers(0, 255))
        table.add(packet._replace(data=bytes(content)))
    connections = sum(totals.connections for totals in table.destinations().values())
    assert connections == len(list(table.connections())) + table.forgotten


Header = Callable[[bytes], bytes]
ROUTES: dict[str, tuple[int, list[Header]]] = {
    "router": (276, [files.cooked2, partial(files.cooked2, kind=4, interface=3)]),
    "bridge": (276, [partial(files.cooked2, interface=number) for number in (7, 3, 2)]),
    "bond without interface numbers": (113, [files.cooked, files.cooked, partial(files.cooked, kind=4)]),
    "overlay": (113, [files.cooked, lambda packet: files.cooked(files.udp(8472, bytes(8) + files.ethernet(packet)))]),
    "VLANs of a trunk": (1, [partial(files.ethernet, tags=b"\x81\0\0" + tag) for tag in (b"\5", b"\6")]),
}


@pytest.mark.parametrize(("link", "headers"), ROUTES.values(), ids=ROUTES)
@given(delay_us=st.integers(0, 400), packets=st.sampled_from([files.V4, files.V6]))
def test_copies_change_nothing(link: int, headers: list[Header], delay_us: int, packets: files.Frames) -> None:
    frames = [
        (time_ns + hop * delay_us * 1000, add_header(packet))
        for time_ns, packet in packets
        for hop, add_header in enumerate(headers)
    ]
    result = read(files.pcap(link, sorted(frames, key=lambda frame: frame[0])))
    (found,), (alone,) = result.connections, read(files.pcap(101, packets)).connections
    assert asdict(found) | {"direction": ""} == asdict(alone)
    assert (found.server.retransmissions, result.copies) == (1, len(files.V4) * (len(headers) - 1))


def test_segment_that_the_kernel_splits_counts_once() -> None:
    large, small = Wire().handshake().say(80, bytes(3000), mss=3000), Wire().handshake().say(80, bytes(3000))
    frames = [(packet.time_ns, files.cooked2(packet.data)) for packet in large.packets]
    frames += [(packet.time_ns + 9000, files.cooked2(packet.data, 4, 3)) for packet in small.packets]
    (found,) = read(files.pcap(276, sorted(frames))).connections
    assert (found.client.retransmissions, found.client.bytes) == (0, 3000)


def test_retransmission_of_a_packet_that_the_node_dropped_counts() -> None:
    frames = [(time_ns, files.cooked2(packet)) for time_ns, packet in files.V4]
    frames += [(time_ns + 9000, files.cooked2(packet, 4, 3)) for time_ns, packet in files.V4[:5] + files.V4[6:]]
    assert read(files.pcap(276, sorted(frames))).connections[0].server.retransmissions == 1


def test_padding_of_cooked_addresses_hides_no_retransmission() -> None:
    frames = [
        (at, files.cooked(packet)[:12] + bytes((0, n)) + files.cooked(packet)[14:])
        for n, (at, packet) in enumerate(files.V6)
    ]
    assert read(files.pcap(113, frames)).connections[0].server.retransmissions == 1
