"""Track the connections of a capture, and add up their packets, bytes and round trips for each destination.

A capture can record a packet at several points, as ``tcpdump -i any`` does on a node, and such copies count once. A
retransmission passes the same point again. A copy appears at a point that has had the packet less often than another.

Memory is limited. Above ``MAX_CONNECTIONS``, some connections are kept only in the totals, starting with those that
have ended.
"""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Collection, Hashable, Iterator
from copy import deepcopy
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, NamedTuple

from meshkit.diagnosis.capture.packet_headers import (
    ACK,
    SYN,
    Address,
    ErrorDecoder,
    IcmpError,
    Quote,
    SkippedError,
    TcpSegment,
    add_errors,
    parse_segment,
)
from meshkit.diagnosis.capture.pod.captured_packets import ICMP_HEAD, Packet, Point, count_kept_bytes, find_quote
from meshkit.diagnosis.capture.tcp_connections import Connection, Direction, TcpStream, distance
from meshkit.diagnosis.capture.traffic_type import TrafficType
from meshkit.probes.evaluation.probe_summary import Sketch

MAX_PACKETS = 50_000
MAX_FLOWS = 20_000
MAX_POINTS = 16
WINDOW_NS = 1_000_000_000
"""The longest time between a packet and its copy. Queues can delay a packet between two interfaces."""

INSTANT_NS = 1_000_000
"""The longest time between copies whose interfaces are unknown. TCP doesn't repeat a packet's whole header so soon."""


@dataclass(slots=True)
class _Sightings:
    time_ns: int
    points: list[Point] = field(default_factory=list)


@dataclass(slots=True)
class _Flow:
    """One direction of a connection. Its packets appear at ``first``, and their copies at ``later``."""

    first: Point
    end: int
    time_ns: int
    later: tuple[Point, ...] = ()


class Copies:
    """The latest packets of a capture, with the points at which they appeared."""

    def __init__(self) -> None:
        self._packets: OrderedDict[Hashable, _Sightings] = OrderedDict()
        self._flows: OrderedDict[tuple[Any, ...], _Flow] = OrderedDict()

    def is_copy(self, segment: TcpSegment, point: Point) -> bool:
        """Record a segment, and return whether it has already appeared at another point."""
        ends = (segment.source, segment.source_port, segment.destination, segment.destination_port)
        end = segment.sequence + segment.length
        flow = self._flows.get(ends)
        if flow is None or abs(segment.time_ns - flow.time_ns) > WINDOW_NS:
            flow = _remember(self._flows, ends, _Flow(point, end, segment.time_ns), MAX_FLOWS)
        key = (ends, segment.sequence, segment.acknowledged, segment.flags, segment.window, segment.length, segment.id)
        if self.has_appeared(key, segment.time_ns, point):
            if point != flow.first and point not in flow.later:
                flow.later = (*flow.later[-MAX_POINTS:], point)
            return True
        is_new = distance(end, flow.end) > 0
        if segment.length and point in flow.later and not is_new:
            return True  # the kernel split a large segment between two interfaces
        flow.end = end if is_new else flow.end
        flow.time_ns = segment.time_ns
        return False

    def has_appeared(self, key: Hashable, time_ns: int, point: Point) -> bool:
        """Record the packet that ``key`` identifies, and return whether it has already appeared at another point."""
        seen = self._packets.get(key)
        if seen is None or abs(time_ns - seen.time_ns) > WINDOW_NS or len(seen.points) > MAX_POINTS**2:
            _remember(self._packets, key, _Sightings(time_ns, [point]), MAX_PACKETS)
            return False
        if not point.is_exact and point in seen.points and abs(time_ns - seen.time_ns) < INSTANT_NS:
            return True
        is_copy = seen.points.count(point) < max(map(seen.points.count, set(seen.points)))
        seen.points.append(point)
        seen.time_ns = time_ns
        return is_copy


def _remember(known: OrderedDict[Any, Any], key: object, value: Any, limit: int) -> Any:
    known[key] = value
    known.move_to_end(key)
    if len(known) > limit:
        known.popitem(last=False)
    return value


NAMELESS = frozenset({"open before", "silent"})


class Destination(NamedTuple):
    """A destination of connections that clients opened to the gateway (``in``), or that the gateway opened (``out``).

    ``peer`` is the address of the client or server, but only for traffic types in ``NAMELESS``.
    """

    direction: Direction
    traffic_type: TrafficType
    peer: Address = b""


def _get_destination(connection: Connection) -> Destination:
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
        self.opened_before = 0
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
        self.opened_before += not opens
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
        where = _get_destination(connection)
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
