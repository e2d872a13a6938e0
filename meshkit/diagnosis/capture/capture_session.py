"""Analyze the packets of a capture, and optionally write them to a file.

A session gets its packets from the gateways, or from a pcap or pcapng file of tcpdump, Wireshark or meshkit. It can
select connections by their SNI. That is known only after the handshake has begun, so the session holds a connection's
first packets until then. Packets from files are truncated before they are written.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from io import BufferedReader
from pathlib import Path
from typing import NamedTuple

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.diagnosis.capture import packet_headers
from meshkit.diagnosis.capture.connection_table import Destination, Table, Totals
from meshkit.diagnosis.capture.packet_headers import IcmpError
from meshkit.diagnosis.capture.pcap_files import (
    MAX_EXPANSION,
    CaptureFile,
    CaptureWriter,
    DamagedError,
    ExpansionError,
    UnknownFormatError,
)
from meshkit.diagnosis.capture.pod.captured_packets import Packet, count_kept_bytes
from meshkit.diagnosis.capture.tcp_connections import Connection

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
            notes=(*notes, *self._describe_hidden()),
            names=names or {},
            copies=table.copies,
            unmatched_errors=dict(table.unmatched_errors),
        )

    def _describe_hidden(self) -> list[str]:
        """Return a note if the pattern may have hidden wanted traffic, because proxies reuse their connections."""
        if not self._sni or not self.table.opened_before:
            return []
        hidden = "the connections that opened before the capture, such as those that the proxies of exposures reuse"
        return [f"--sni hides {hidden}: {self.table.opened_before:,}"]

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


COMPRESSORS = {b"\x28\xb5\x2f\xfd": "zstd", b"\x04\x22\x4d\x18": "lz4", b"\xfd7zX": "xz", b"BZh9": "bzip2"}
"""The programs that decompress other formats than gzip, by the first bytes of their files."""


def read_file(
    path: Path, sni: str = "", ports: Collection[int] = (), writer: CaptureWriter | None = None, count: int = 0
) -> Result:
    """Analyze a capture file. See CaptureSession for the arguments. Raise MeshkitError if the file is invalid."""
    try:
        with path.open("rb") as file:
            return read_stream(file, str(path), CaptureSession(str(path), sni, ports, writer, count))
    except OSError as error:
        raise UsageError(f"can't read {path}: {error.strerror}", hint="pass a readable file with --read") from error


def read_stream(file: BufferedReader, name: str, session: CaptureSession) -> Result:
    """Analyze an open capture file. A file that ends in the middle of a packet gives a result with a note."""
    start = file.peek(4)[:4]
    quoted = shlex.quote(name)
    if not start:
        raise UsageError(f"{name} is empty", hint="create the capture again")
    capture = CaptureFile(file)
    try:
        notes = _take_frames(capture, name, session)
    except UnknownFormatError as error:
        hint = "pass a pcap or pcapng file from tcpdump or Wireshark"
        if start in COMPRESSORS:
            hint = f"decompress the file: {COMPRESSORS[start]} -d < {quoted} > plain.pcap"
        raise UsageError(f"{name} is not a capture file", hint=hint) from error
    except ExpansionError as error:
        text = f"{name} expands to more than the limit of {MAX_EXPANSION} times its size"
        raise UsageError(text, hint=f"decompress the file: gzip -d < {quoted} > plain.pcap") from error
    except DamagedError as error:
        text = f"can't read {name} after packet {session.table.packets}: {error}"
        raise MeshkitError(text, hint=f"copy the readable packets: editcap {quoted} readable.pcapng") from error
    return session.result(Losses(kernel=capture.dropped), notes)


def _take_frames(capture: CaptureFile, name: str, session: CaptureSession) -> list[str]:
    """Pass the file's packets to the session, and return notes about the file."""
    links = set()
    notes = []
    try:
        for frame in capture.read_frames():
            links.add(frame.link)
            session.take(packet_headers.extract_packet(frame))
            if session.is_full:
                break
    except EOFError:
        notes.append("the file is cut short, so its last packet is missing")
    if unknown := ", ".join(map(str, sorted(links - packet_headers.LINK_TYPES)[:10])):
        if not links & packet_headers.LINK_TYPES:
            hint = "use a capture with Ethernet, Linux cooked, loopback, NFLOG, PPP or raw IP packets"
            raise UsageError(f"{name}: unsupported link type {unknown}", hint=hint)
        notes.append(f"packets with the unsupported link type {unknown} count as not IP")
    return notes
