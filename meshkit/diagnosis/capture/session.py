"""Analyze the packets of a capture, and optionally write them to a file."""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.diagnosis.capture.connection import Connection
from meshkit.diagnosis.capture.icmp import IcmpError
from meshkit.diagnosis.capture.packet import Packet
from meshkit.diagnosis.capture.pcap_writer import CaptureWriter
from meshkit.diagnosis.capture.pod.packet_truncation import count_kept_bytes
from meshkit.diagnosis.capture.table import Table
from meshkit.diagnosis.capture.totals import Destination, Totals

NANOSECONDS = 1e9
MAX_HELD = 32
"""The maximum number of packets that are kept for a connection until its SNI is known."""


class Losses(NamedTuple):
    """The numbers of packets that the kernel dropped, and that the capture program dropped when its buffer was full."""

    kernel: int = 0
    buffer: int = 0


NO_LOSSES = Losses()


@dataclass(frozen=True)
class Result:
    """The result of a capture. ``source`` is a datacenter or a file. Times are Unix times.

    ``losses`` are packets that were dropped because the capture was too slow, and ``skipped`` those that could not be
    analyzed, by reason. ``forgotten`` counts connections that are only in the totals, because there were too many
    or their ports were reused. ``names`` maps IP addresses to names. ``copies`` counts packets that had already
    appeared on another interface. ``unmatched_errors`` counts the ICMP errors whose connection is unknown.
    """

    source: str
    destinations: Mapping[Destination, Totals]
    connections: tuple[Connection, ...]
    packets: int = 0
    bytes: int = 0
    began: float | None = None
    ended: float | None = None
    losses: Losses = NO_LOSSES
    skipped: Mapping[str, int] = field(default_factory=dict)
    forgotten: int = 0
    notes: tuple[str, ...] = ()
    names: Mapping[str, str] = field(default_factory=dict)
    copies: int = 0
    unmatched_errors: Mapping[IcmpError, int] = field(default_factory=dict)

    @property
    def lost(self) -> int:
        """Return the number of dropped packets."""
        return sum(self.losses)


class CaptureSession:
    """A capture. It is not thread-safe.

    ``sni`` is a pattern that selects connections (empty for all), and ``ports`` are known server ports. The
    capture ends after ``count`` selected packets, unless that is 0.
    """

    def __init__(
        self,
        source: str,
        sni: str = "",
        ports: Collection[int] = (),
        writer: CaptureWriter | None = None,
        count: int = 0,
    ) -> None:
        self._source = source
        self._sni = sni
        self._writer = writer
        self._left = count or math.inf
        self.table = Table(ports, sni)

    @property
    def is_full(self) -> bool:
        """Return whether the capture has the requested number of packets."""
        return self._left <= 0

    def take(self, packet: Packet, pod: str = "") -> None:
        """Process a packet, unless the capture is full."""
        if self.is_full:
            return
        copies = self.table.copies
        connection = self.table.add(packet, pod)
        if self.table.copies > copies:
            return
        if packet.point and (self._writer or self._sni):  # files can contain payloads
            packet = packet._replace(data=packet.data[: count_kept_bytes(packet.data)])
        packets = self._select(packet, connection) if self._sni else (packet,)
        for selected in packets:
            if self._writer and not self.is_full:
                self._writer.write(selected)
            self._left -= 1

    def result(
        self, losses: Losses = NO_LOSSES, notes: Sequence[str] = (), names: Mapping[str, str] | None = None
    ) -> Result:
        """Return the current result."""
        table = self.table
        return Result(
            self._source,
            destinations=table.destinations(),
            connections=tuple(table.connections()),
            packets=table.packets,
            bytes=table.bytes,
            began=None if table.first_ns is None else table.first_ns / NANOSECONDS,
            ended=None if table.first_ns is None else table.last_ns / NANOSECONDS,
            losses=losses,
            skipped=dict(table.skipped),
            forgotten=table.forgotten,
            notes=tuple(notes),
            names=names or {},
            copies=table.copies,
            unmatched_errors=dict(table.unmatched_errors),
        )

    def _select(self, packet: Packet, connection: Connection | None) -> Sequence[Packet]:
        """Return the packets with a matching SNI. Keep a connection's first packets until its SNI is known."""
        if connection is None:
            return ()
        if not connection.has_final_name:
            if len(connection.held) < MAX_HELD:
                connection.held.append(packet)
            return ()
        selected = [*connection.held, packet]
        connection.held = []
        return selected if self.table.matches(connection) else ()
