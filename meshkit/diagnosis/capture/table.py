"""Track the connections of a capture and their totals for each destination, with limited memory.

Above ``MAX_CONNECTIONS``, some connections are kept only in the totals, starting with those that have ended.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from copy import deepcopy
from fnmatch import fnmatchcase

from meshkit.diagnosis.capture.connection import Connection, Direction
from meshkit.diagnosis.capture.copies import Copies
from meshkit.diagnosis.capture.icmp import ErrorDecoder, IcmpError, Quote, add_errors
from meshkit.diagnosis.capture.packet import Packet
from meshkit.diagnosis.capture.pod.packet_truncation import ICMP_HEAD, count_kept_bytes, find_quote
from meshkit.diagnosis.capture.segment import ACK, SYN, Address, SkippedError, TcpSegment, parse_segment
from meshkit.diagnosis.capture.totals import Destination, Totals, get_destination
from meshkit.diagnosis.capture.traffic_type import TrafficType

MAX_CONNECTIONS = 10_000
MAX_PORTS = 1000
MAX_DESTINATIONS = 500
REST = TrafficType("rest")
"""The traffic type for all destinations beyond MAX_DESTINATIONS. Clients can send any number of server names."""

CONSUL_PORTS = frozenset({443, 8300, 8301, 8302, 8443, 8501, 8502, 8503, 20000})
"""Default ports of gateways, servers and sidecars. These ports identify the server if no SYN was captured."""

Key = tuple[Address, int, Address, int]


class Table:
    """The connections of a capture. ``ports`` are known server ports, and ``name`` is a pattern for the SNI."""

    def __init__(self, ports: Collection[int] = (), name: str = "") -> None:
        self._ports = set(ports) | CONSUL_PORTS
        self._name = name.lower()
        self._connections: dict[Key, Connection] = {}
        self._ended: dict[Key, None] = {}
        self._sums: dict[Destination, Totals] = {}
        self._copies = Copies()
        self._decoder = ErrorDecoder()
        self.unmatched_errors: dict[IcmpError, int] = {}
        self.copies = 0
        self.packets = 0
        self.bytes = 0
        self.forgotten = 0
        self.skipped: Counter[str] = Counter()
        self.first_ns: int | None = None
        self.last_ns = 0

    def add(self, packet: Packet, pod: str = "") -> Connection | None:
        """Process a packet. Return its connection, or None if the packet is a copy or has no known connection."""
        self.packets += 1
        self.bytes += packet.size
        self.last_ns = max(self.last_ns, packet.time_ns)
        self.first_ns = packet.time_ns if self.first_ns is None else min(self.first_ns, packet.time_ns)
        try:
            found = parse_segment(packet)
        except SkippedError as reason:
            if find_quote(packet.data):
                return self._add_error(packet)
            self.skipped[str(reason)] += 1
            return None
        if packet.point and self._copies.is_copy(found, packet.point):
            self.copies += 1
            return None
        connection, by_client = self._find(found, pod)
        ended = connection.has_ended
        connection.take(found, by_client=by_client)
        if connection.has_ended and not ended:
            self._ended[key_of(connection)] = None
        return connection

    def matches(self, connection: Connection) -> bool:
        """Return whether the connection's SNI matches the pattern."""
        name = connection.hello.server_name.lower() if connection.hello else ""
        return not self._name or (bool(name) and fnmatchcase(name, self._name))

    def connections(self) -> Iterator[Connection]:
        """Return the matching connections that are still stored, oldest first."""
        return filter(self.matches, self._connections.values())

    def destinations(self) -> dict[Destination, Totals]:
        """Return the totals of the matching connections for each destination."""
        sums = deepcopy(self._sums)
        for connection in self.connections():
            self._count(sums, connection)
        return sums

    def _add_error(self, packet: Packet) -> Connection | None:
        """Count an ICMP error for the connection that it quotes. An error never creates a connection."""
        message = packet.data[find_quote(packet.data) - ICMP_HEAD : count_kept_bytes(packet.data)]
        if packet.point and self._copies.has_appeared(message, packet.time_ns, packet.point):
            self.copies += 1
            return None
        try:
            error, quote = self._decoder.decode(packet)
        except SkippedError as reason:
            self.skipped[str(reason)] += 1
            return None
        connection = self._find_quoted(quote)
        if connection:
            add_errors(connection.icmp_errors, {error: 1})
        elif not self._name:
            add_errors(self.unmatched_errors, {error: 1})
        return connection

    def _find_quoted(self, quote: Quote) -> Connection | None:
        """Return the connection of a quoted segment, unless that segment is from an earlier use of the same ports."""
        source = (quote.source, quote.source_port)
        destination = (quote.destination, quote.destination_port)
        if connection := self._connections.get(source + destination):
            stream = connection.client
        elif connection := self._connections.get(destination + source):
            stream = connection.server
        else:
            return None
        return None if connection.from_begin and stream.starts_after(quote.sequence) else connection

    def _find(self, found: TcpSegment, pod: str) -> tuple[Connection, bool]:
        """Return the segment's connection, and whether the client sent the segment. Create missing connections."""
        key = (found.source, found.source_port, found.destination, found.destination_port)
        back = (found.destination, found.destination_port, found.source, found.source_port)
        opens = found.flags & (SYN | ACK) == SYN
        known = self._connections.get(key)
        by_client = True
        if known is None:
            known = self._connections.get(back)
            by_client = False
        is_resent = by_client and known is not None and known.client.first == found.sequence
        if known is not None and (not opens or is_resent):
            return known, by_client
        if known is not None:
            self._forget(key_of(known))
        by_client = opens or self._by_client(found)
        if opens and len(self._ports) < MAX_PORTS:
            self._ports.add(found.destination_port)
        made = _create_connection(found, pod, by_client=by_client, from_begin=opens)
        while len(self._connections) >= MAX_CONNECTIONS:
            self._forget(next(iter(self._ended or self._connections)))
        self._connections[key_of(made)] = made
        return made, by_client

    def _by_client(self, found: TcpSegment) -> bool:
        """Return whether the client sent a connection's first captured segment, according to the ports."""
        if found.flags & SYN:
            return False  # a SYN-ACK from the server
        here = found.source_port in self._ports
        there = found.destination_port in self._ports
        return there if here != there else found.destination_port <= found.source_port

    def _forget(self, key: Key) -> None:
        connection = self._connections.pop(key)
        self._ended.pop(key, None)
        if self.matches(connection):
            self.forgotten += 1
            self._count(self._sums, connection)

    def _count(self, sums: dict[Destination, Totals], connection: Connection) -> None:
        where = get_destination(connection)
        if where not in sums:
            if len(sums) >= MAX_DESTINATIONS:
                where = Destination(connection.direction, REST)
            sums.setdefault(where, Totals())
        sums[where].add(connection, self.last_ns)


def key_of(connection: Connection) -> Key:
    """Return the connection's key in the table."""
    return (
        connection.client_address,
        connection.client_port,
        connection.server_address,
        connection.server_port,
    )


def _create_connection(found: TcpSegment, pod: str, *, by_client: bool, from_begin: bool) -> Connection:
    direction: Direction = ""
    if found.outgoing is not None:
        direction = "out" if found.outgoing == by_client else "in"
    source = (found.source, found.source_port)
    destination = (found.destination, found.destination_port)
    client_address, client_port = source if by_client else destination
    server_address, server_port = destination if by_client else source
    return Connection(
        client_address=client_address,
        client_port=client_port,
        server_address=server_address,
        server_port=server_port,
        began_ns=found.time_ns,
        ended_ns=found.time_ns,
        pod=pod,
        direction=direction,
        from_begin=from_begin,
    )
