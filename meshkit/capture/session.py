"""Analyze the packets of a capture, and optionally write them to a file."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field

from meshkit.capture.connection import Connection
from meshkit.capture.packet import Packet
from meshkit.capture.pcap_writer import CaptureWriter
from meshkit.capture.table import Table
from meshkit.capture.totals import Destination, Totals

NANOSECONDS = 1e9
MAX_HELD = 32
"""The maximum number of packets that are kept for a connection until its SNI is known."""


@dataclass(frozen=True)
class Result:
    """The result of a capture. ``source`` is a datacenter or a file. Times are Unix times.

    ``lost`` counts packets that were dropped because the capture was too slow, and ``skipped`` those that could not be
    analyzed, by reason. ``forgotten`` counts connections that are only in the totals, because there were too many
    or their ports were reused. ``names`` maps IP addresses to names.
    """

    source: str
    destinations: Mapping[Destination, Totals]
    connections: tuple[Connection, ...]
    packets: int = 0
    bytes: int = 0
    began: float | None = None
    ended: float | None = None
    lost: int = 0
    skipped: Mapping[str, int] = field(default_factory=dict)
    forgotten: int = 0
    notes: tuple[str, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)


class CaptureSession:
    """A capture. It is not thread-safe.

    ``sni`` is a pattern that selects connections (empty for all), and ``ports`` are known server ports.
    """

    def __init__(
        self, source: str, sni: str = "", ports: Collection[int] = (), writer: CaptureWriter | None = None
    ) -> None:
        self._source = source
        self._sni = sni
        self._writer = writer
        self.table = Table(ports, sni)

    def take(self, packet: Packet, pod: str = "") -> None:
        """Process a packet."""
        connection = self.table.add(packet, pod)
        if self._writer:
            for selected in self._select(packet, connection) if self._sni else (packet,):
                self._writer.write(selected)

    def result(self, lost: int = 0, notes: Sequence[str] = (), names: Mapping[str, str] | None = None) -> Result:
        """Return the current result."""
        table = self.table
        return Result(
            self._source,
            table.destinations(),
            tuple(table.connections()),
            table.packets,
            table.bytes,
            None if table.first_ns is None else table.first_ns / NANOSECONDS,
            None if table.first_ns is None else table.last_ns / NANOSECONDS,
            lost,
            dict(table.skipped),
            table.forgotten,
            tuple(notes),
            names or {},
        )

    def _select(self, packet: Packet, connection: Connection | None) -> Sequence[Packet]:
        """Return the packets to write to the file. Keep a connection's first packets until its SNI is known."""
        if connection is None:
            return ()
        if not connection.has_final_name:
            if len(connection.held) < MAX_HELD:
                connection.held.append(packet)
            return ()
        selected, connection.held = [*connection.held, packet], []
        return selected if self.table.matches(connection) else ()
