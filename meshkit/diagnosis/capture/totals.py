"""Add up packets, bytes and round-trip times of several connections."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.diagnosis.capture.connection import Connection, Direction
from meshkit.diagnosis.capture.icmp import IcmpError, add_errors
from meshkit.diagnosis.capture.segment import Address
from meshkit.diagnosis.capture.stream import TcpStream
from meshkit.diagnosis.capture.traffic_type import TrafficType
from meshkit.probes.evaluation.probe_summary import Sketch

NAMELESS = frozenset({"open before", "silent"})


class Destination(NamedTuple):
    """A destination of connections that clients opened to the gateway (``in``), or that the gateway opened (``out``).

    ``peer`` is the address of the client or server, but only for traffic types in ``NAMELESS``.
    """

    direction: Direction
    traffic_type: TrafficType
    peer: Address = b""


def get_destination(connection: Connection) -> Destination:
    """Return a connection's destination, as far as it is known yet."""
    direction = connection.direction
    traffic_type = connection.traffic_type
    peer = connection.client_address if direction == "in" else connection.server_address
    return Destination(direction, traffic_type, peer if traffic_type.kind in NAMELESS else b"")


@dataclass(slots=True)
class SideTotals:
    """Totals of the segments that one side sent. ``mss`` is the lowest advertised maximum segment size."""

    segments: int = 0
    bytes: int = 0
    retransmissions: int = 0
    out_of_order: int = 0
    zero_windows: int = 0
    missing: int = 0
    resets: int = 0
    mss: int | None = None

    def add(self, stream: TcpStream) -> None:
        """Add a stream to the totals, except for its resets, which ``Totals`` counts."""
        self.segments += stream.segments
        self.bytes += stream.bytes
        self.retransmissions += stream.retransmissions
        self.out_of_order += stream.out_of_order
        self.zero_windows += stream.zero_windows
        self.missing += stream.missing
        if stream.mss is not None:
            self.mss = stream.mss if self.mss is None else min(self.mss, stream.mss)


@dataclass(slots=True)
class Totals:
    """Totals of connections. ``states`` counts the connections by state. Round-trip times are in seconds."""

    states: Counter[str] = field(default_factory=Counter)
    client: SideTotals = field(default_factory=SideTotals)
    server: SideTotals = field(default_factory=SideTotals)
    to_client: Sketch = field(default_factory=Sketch)
    to_server: Sketch = field(default_factory=Sketch)
    icmp_errors: dict[IcmpError, int] = field(default_factory=dict)

    @property
    def connections(self) -> int:
        """Return the number of connections."""
        return self.states.total()

    def add(self, connection: Connection, now_ns: int) -> None:
        """Add a connection with its state at ``now_ns``."""
        self.states[connection.state(now_ns)] += 1
        self.client.add(connection.client)
        self.server.add(connection.server)
        add_errors(self.icmp_errors, connection.icmp_errors)
        if connection.reset_by == "client":
            self.client.resets += 1
        elif connection.reset_by == "server":
            self.server.resets += 1
        for trip_ns, sketch in (
            (connection.to_client_ns, self.to_client),
            (connection.to_server_ns, self.to_server),
        ):
            if trip_ns is not None:
                sketch.add(max(trip_ns, 1) / 1e9)
