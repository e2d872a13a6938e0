"""Test that a capture file contains only the packets of connections with the selected SNI."""

from __future__ import annotations

from typing import Any

import pytest

from diagnosis.capture.traffic import Wire, tls
from meshkit.diagnosis.capture import table
from meshkit.diagnosis.capture.packet import Packet
from meshkit.diagnosis.capture.session import CaptureSession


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
    monkeypatch.setattr(table, "MAX_CONNECTIONS", 10)
    asked = [tls(client_port=port) for port in range(40_000, 40_020)]
    scan = [[_syn(50_000 + 20 * number + n) for n in range(20)] for number in range(len(asked))]
    other = tls("web.example", client_port=39_000)
    assert written(other, *(wire for wanted, syns in zip(asked, scan, strict=True) for wire in (*syns, wanted))) == [
        packet for wanted in asked for packet in wanted.packets
    ]


def test_packets_of_earlier_connection_on_port_are_dropped() -> None:
    wanted = tls()
    assert written(_syn(wanted.client_port, sequence=7), wanted) == wanted.packets
