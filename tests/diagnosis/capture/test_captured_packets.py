"""Test that packets are truncated, so that captures contain no payload."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture.traffic import BACKEND, Wire, hello, record, tls
from meshkit.diagnosis.capture.connection_table import Table
from meshkit.diagnosis.capture.pod.captured_packets import count_kept_bytes

CANARY = b"canary-2f9d1c"
HEAD = 40


def truncate(wire: Wire) -> list[bytes]:
    return [packet.data[: count_kept_bytes(packet.data)] for packet in wire.packets]


def test_headers_and_hello_are_kept() -> None:
    wire = tls(protocols=("h2",))
    whole, short = Table(), Table()
    for packet, data in zip(wire.packets, truncate(wire), strict=True):
        whole.add(packet)
        short.add(packet._replace(data=data))
    assert short.destinations() == whole.destinations()
    assert [c.hello.server_name for c in short.connections()] == [BACKEND]


def test_data_after_hello_is_removed() -> None:
    message = record(hello())
    wire = Wire().handshake().say(80, message + CANARY)
    assert truncate(wire)[-1][HEAD:] == message


def test_payload_is_removed_in_both_directions() -> None:
    wire = tls()
    wire.send(90, "PA", CANARY)
    wire.send(91, "PA", CANARY, by_client=False)
    assert truncate(wire)[-2:] == [packet.data[:HEAD] for packet in wire.packets[-2:]]
    assert not any(CANARY in data or b"answer" in data for data in truncate(wire))


def test_data_in_syn_is_removed() -> None:
    # With TCP Fast Open, clients send data in the SYN packet.
    wire = Wire()
    wire.send(0, "S", CANARY)
    (kept,) = truncate(wire)
    assert kept + CANARY == wire.packets[0].data


@given(st.data())
def test_other_payload_is_removed(data: st.DataObject) -> None:
    begin = data.draw(st.sampled_from([b"", b"\x17\x03\x03\0\x40", b"\x16\x03\x01\0\x40\x02", b"GET "]))
    wire = Wire(v6=data.draw(st.booleans())).handshake()
    wire.say(80, begin + CANARY * 9, mss=data.draw(st.integers(1, 700)))
    assert {len(part) for part in truncate(wire)[3:]} == {60 if wire.v6 else HEAD}


@given(st.binary(max_size=120))
def test_kept_size_never_exceeds_packet(packet: bytes) -> None:
    assert 0 <= count_kept_bytes(packet) <= len(packet)
