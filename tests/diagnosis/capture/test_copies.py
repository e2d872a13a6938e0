"""Test that packets count once, however many interfaces recorded them."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import asdict
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture import files
from diagnosis.capture.test_pcap_reader import read
from diagnosis.capture.traffic import Wire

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
