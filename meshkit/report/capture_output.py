"""Convert packet captures to tables, JSON-ready data and a live view.

One table sums up the connections by destination, and another lists them singly. ICMP errors get a column that names
the most frequent ones with their senders. The live view omits columns without values, so that it fits a terminal.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from meshkit.base.model.federation import host_port
from meshkit.diagnosis.capture.capture_session import Result
from meshkit.diagnosis.capture.connection_table import Destination, SideTotals, Totals
from meshkit.diagnosis.capture.packet_headers import IcmpError, add_errors
from meshkit.diagnosis.capture.tcp_connections import Connection, TcpStream
from meshkit.diagnosis.capture.traffic_type import TrafficType
from meshkit.probes.evaluation.probe_summary import Sketch
from meshkit.probes.reasons import format_one_line
from meshkit.report.formatting import NOTHING, Table, count, format_duration, format_time
from meshkit.report.live_view import BROKEN, LiveView

TCP_COLUMNS = {
    "resent": "retransmissions",
    "reordered": "out_of_order",
    "zero win": "zero_windows",
    "resets": "resets",
    "mss": "mss",
}
"""Columns with TCP metrics, and the field of SideTotals that contains each metric."""
ROUND_TRIPS = ("to client", "to server")
COLUMNS = ("dir", "destination", "conns", "open", "failed", *ROUND_TRIPS, *TCP_COLUMNS, "bytes")
CONNECTION_TCP_COLUMNS = ("resent", "zero win", "mss")
CONNECTION_COLUMNS = (
    *("began", "dir", "client", "server", "destination", "alpn", "state"),
    *(*ROUND_TRIPS, *CONNECTION_TCP_COLUMNS, "bytes"),
)
FAILED = ("refused", "unanswered")
NANOSECONDS = 1e9
LEGEND = (
    "to client, to server: median round-trip time from the capture point, measured in TCP handshakes; "
    "in pairs such as 2/0, the first value is for packets from clients, the second for packets from servers"
)
HIDDEN = frozenset({"open", "reordered", "mss", "bytes"})
"""Columns that the live view omits, so that it fits narrow terminals."""

ICMP_LABELS = {
    "too_big": "packet too big",
    "prohibited": "prohibited",
    "unreachable": "unreachable",
    "refused": "port unreachable",
    "ttl_exceeded": "time exceeded",
}
EXACT_ICMP_LABELS = {
    ("too_big", 3, 4): "fragmentation needed",
    ("refused", 3, 2): "protocol unreachable",
}
"""The errors that have another name in IPv4, by reason, type and code (RFC 792)."""

MAX_ICMP_ERRORS = 3


def as_tables(result: Result, *, connections: bool, brief: bool = False) -> Iterator[Table]:
    """Yield the table of destinations, busiest first, and the table of connections if requested.

    If ``brief`` is set, show only the numbers of failures and ICMP errors, without reasons.
    """
    ordered = sorted(
        result.destinations.items(), key=lambda item: (-item[1].connections, item[0].traffic_type.label, item[0].peer)
    )
    rows = [_destination_row(where, totals, result, brief=brief) for where, totals in ordered]
    yield _add_icmp_column(COLUMNS, rows, [_icmp_cell(each.icmp_errors, result, brief=brief) for _, each in ordered])
    if connections:
        now_ns = int((result.ended or 0) * NANOSECONDS)
        rows = [_connection_row(each, result, now_ns) for each in result.connections]
        cells = [_icmp_cell(each.icmp_errors, result, brief=brief) for each in result.connections]
        yield _add_icmp_column(CONNECTION_COLUMNS, rows, cells)


def _add_icmp_column(columns: Sequence[str], rows: Sequence[Sequence[str]], cells: Sequence[str]) -> Table:
    """Return a table with a last column for ICMP errors, if any row has errors."""
    if not any(cells):
        return columns, rows
    return (*columns, "icmp"), [(*row, cell or NOTHING) for row, cell in zip(rows, cells, strict=True)]


def _icmp_cell(errors: Mapping[IcmpError, int], result: Result, *, brief: bool) -> str:
    if not errors:
        return ""
    return f"{BROKEN} {sum(errors.values()):,}" if brief else ", ".join(describe_icmp_errors(errors, result.names))


def remarks(result: Result) -> Iterator[str]:
    """Yield notes about a capture: the meaning of columns, the number of packets, and missing data."""
    if result.destinations:
        yield LEGEND
    duration = format_duration((result.ended or 0) - (result.began or 0))
    yield f"{count(result.packets, 'packet')} in {duration}, {result.lost:,} lost"
    if result.lost:
        yield "! the capture was too slow and lost packets, so gaps in connections may not be network problems"
    if result.copies:
        yield f"ignored {count(result.copies, 'packet')} that had already appeared on another interface"
    if result.skipped:
        reasons = ", ".join(f"{number:,} {reason}" for reason, number in sorted(result.skipped.items()))
        yield f"! can't analyze {count(sum(result.skipped.values()), 'packet')}: {reasons}"
    if result.unmatched_errors:
        texts = describe_icmp_errors(result.unmatched_errors, result.names, destinations=True)
        yield f"! ICMP errors for connections that are not in the capture: {', '.join(texts)}"
    if result.forgotten:
        yield f"! the totals contain {count(result.forgotten, 'unlisted connection')}"
    yield from (f"! {format_one_line(note)}" for note in result.notes)


def format_address(address: bytes) -> str:
    """Return an IP address as text."""
    return str(ipaddress.ip_address(address))


def _destination_row(where: Destination, totals: Totals, result: Result, *, brief: bool) -> tuple[str, ...]:
    failures = {state: totals.states[state] for state in FAILED if totals.states[state]}
    failed = ", ".join(f"{number} {state}" for state, number in failures.items())
    if failures and brief:
        failed = f"{BROKEN} {sum(failures.values()):,}"
    label = where.traffic_type.label
    if where.peer:
        peer = format_address(where.peer)
        label += f", {'from' if where.direction == 'in' else 'to'} {result.names.get(peer, peer)}"
    return (
        where.direction or NOTHING,
        format_one_line(label),
        f"{totals.connections:,}",
        f"{totals.states['open'] + totals.states['opening']:,}",
        failed or NOTHING,
        *(format_duration(sketch.quantile(0.5)) for sketch in (totals.to_client, totals.to_server)),
        *(_both(totals.client, totals.server, field) for field in TCP_COLUMNS.values()),
        f"{_size(totals.client.bytes)}/{_size(totals.server.bytes)}",
    )


def _connection_row(connection: Connection, result: Result, now_ns: int) -> tuple[str, ...]:
    client = connection.client
    server = connection.server
    state = connection.state(now_ns)
    hello = connection.hello
    trips = (connection.to_client_ns, connection.to_server_ns)
    return (
        format_time(connection.began_ns / NANOSECONDS),
        connection.direction or NOTHING,
        _endpoint(connection.client_address, connection.client_port, result),
        _endpoint(connection.server_address, connection.server_port, result),
        format_one_line(connection.traffic_type.label),
        format_one_line(", ".join(hello.protocols)) if hello and hello.protocols else NOTHING,
        f"{state} by {connection.reset_by}" if state == "reset" else state,
        *(format_duration(None if trip is None else trip / NANOSECONDS) for trip in trips),
        *(_both(client, server, TCP_COLUMNS[column]) for column in CONNECTION_TCP_COLUMNS),
        f"{_size(client.bytes)}/{_size(server.bytes)}",
    )


def _endpoint(address: bytes, port: int, result: Result) -> str:
    """Return an endpoint's name and port, such as ``gateway of eks:443``, or its address and port."""
    shown = format_address(address)
    return f"{result.names[shown]}:{port}" if shown in result.names else host_port(shown, port)


def _both(client: SideTotals | TcpStream, server: SideTotals | TcpStream, field: str) -> str:
    """Return a metric of the client and the server, such as ``2/0``, or a dash if both are 0 or unknown."""
    numbers = getattr(client, field), getattr(server, field)
    if not any(numbers):
        return NOTHING
    return "/".join(NOTHING if number is None else str(number) for number in numbers)


def _size(number: float) -> str:
    """Return a number of bytes with a suitable unit, such as ``1.25 MB``."""
    for unit in ("B", "kB", "MB", "GB"):
        if number < 1000:  # noqa: PLR2004, SI units
            return f"{number:.3g} {unit}"
        number /= 1000
    return f"{number:.3g} TB"


def live(result: Result, seconds: float) -> LiveView:
    """Return the live view of a capture after this number of seconds. Omit columns without values."""
    ((columns, rows),) = as_tables(result, connections=False, brief=True)
    places = [i for i, name in enumerate(columns) if name not in HIDDEN and any(row[i] != NOTHING for row in rows)]
    table = [columns[i] for i in places], [[row[i] for i in places] for row in rows]
    title = f"{format_one_line(result.source)}  {describe_progress(result, seconds)}"
    errors = dict(result.unmatched_errors)
    for totals in result.destinations.values():
        add_errors(errors, totals.icmp_errors)
    notes = [f"ICMP: {text}" for text in describe_icmp_errors(errors, result.names)]
    return LiveView(title, (table,), (*notes, *map(format_one_line, result.notes)))


def describe_progress(result: Result, seconds: float) -> str:
    """Return one line with the capture's duration, packets and connections."""
    connections = count(sum(totals.connections for totals in result.destinations.values()), "connection")
    packets = f"{count(result.packets, 'packet')}, {connections}, {result.lost:,} lost"
    return f"{format_duration(seconds)}: {packets}"


def as_json(result: Result) -> dict[str, Any]:
    """Return a capture as JSON-ready data, with times in seconds. Unknown values are null or missing."""
    now_ns = int((result.ended or 0) * NANOSECONDS)
    return {
        "source": result.source,
        "began": result.began,
        "ended": result.ended,
        "packets": result.packets,
        "bytes": result.bytes,
        "lost": result.lost,
        "losses": result.losses._asdict(),
        "copies": result.copies,
        "skipped": dict(sorted(result.skipped.items())),
        "notes": list(result.notes),
        "destinations": [_destination(where, totals) for where, totals in result.destinations.items()],
        "connections": [_connection(each, now_ns) for each in result.connections],
        "connections_not_listed": result.forgotten,
        "icmp_errors_without_connection": _icmp_errors(result.unmatched_errors),
        "names": dict(result.names),
    }


def _destination(where: Destination, totals: Totals) -> dict[str, Any]:
    return {
        "direction": where.direction,
        **_traffic_type(where.traffic_type),
        **({"peer": format_address(where.peer)} if where.peer else {}),
        "connections": totals.connections,
        "states": dict(sorted(totals.states.items())),
        "rtt_to_client": _round_trips(totals.to_client),
        "rtt_to_server": _round_trips(totals.to_server),
        "client": _side(totals.client) | {"resets": totals.client.resets},
        "server": _side(totals.server) | {"resets": totals.server.resets},
        "icmp_errors": _icmp_errors(totals.icmp_errors),
    }


def _connection(connection: Connection, now_ns: int) -> dict[str, Any]:
    hello = connection.hello
    return {
        "direction": connection.direction,
        "pod": connection.pod,
        **_traffic_type(connection.traffic_type),
        "client_address": format_address(connection.client_address),
        "client_port": connection.client_port,
        "server_address": format_address(connection.server_address),
        "server_port": connection.server_port,
        "began": connection.began_ns / NANOSECONDS,
        "ended": connection.ended_ns / NANOSECONDS,
        "state": connection.state(now_ns),
        "reset_by": connection.reset_by,
        "sni": hello.server_name if hello else None,
        "alpn": list(hello.protocols) if hello else None,
        "tls_versions": list(hello.versions) if hello else None,
        "rtt_to_client": _seconds(connection.to_client_ns),
        "rtt_to_server": _seconds(connection.to_server_ns),
        "client": _side(connection.client),
        "server": _side(connection.server),
        "icmp_errors": _icmp_errors(connection.icmp_errors),
    }


def _icmp_errors(errors: Mapping[IcmpError, int]) -> list[dict[str, Any]]:
    return [
        {
            "reason": error.reason,
            "type": error.type,
            "code": error.code,
            "sender": format_address(error.sender) if error.sender else None,
            "quoted_destination": format_address(error.destination) if error.destination else None,
            "mtu": error.mtu,
            "count": number,
        }
        for error, number in errors.items()
    ]


def _traffic_type(found: TrafficType) -> dict[str, str]:
    parts = {name: getattr(found, name) for name in ("datacenter", "service", "namespace", "partition", "subset")}
    return {"destination": found.label, "kind": found.kind} | {name: part for name, part in parts.items() if part}


def _side(side: SideTotals | TcpStream) -> dict[str, int | None]:
    return {
        "packets": side.segments,
        "bytes": side.bytes,
        "retransmissions": side.retransmissions,
        "out_of_order": side.out_of_order,
        "zero_windows": side.zero_windows,
        "missing_bytes": side.missing,
        "mss": side.mss,
    }


def _round_trips(sketch: Sketch) -> dict[str, float | None]:
    if not sketch.count:
        return {"count": 0}
    p50 = sketch.quantile(0.5)
    p99 = sketch.quantile(0.99)
    return {"count": sketch.count, "min": sketch.least, "p50": p50, "p99": p99, "max": sketch.most}


def _seconds(nanoseconds: int | None) -> float | None:
    return None if nanoseconds is None else nanoseconds / NANOSECONDS


def describe_icmp_errors(
    errors: Mapping[IcmpError, int], names: Mapping[str, str], *, destinations: bool = False
) -> list[str]:
    """Return texts for the most frequent errors, such as ``2 prohibited from 10.0.0.1``, and the number of others."""
    counts: Counter[str] = Counter()
    for error, number in errors.items():
        text = EXACT_ICMP_LABELS.get((error.reason, error.type or 0, error.code or 0), ICMP_LABELS[error.reason])
        if error.mtu:
            text += f" (MTU {error.mtu})"
        if error.sender:
            text += f" from {_get_icmp_name(error.sender, names)}"
        else:
            text += " from other senders"
        if error.destination and destinations:
            text += f" for packets to {_get_icmp_name(error.destination, names)}"
        counts[text] += number
    shown = counts.most_common(MAX_ICMP_ERRORS)
    texts = [f"{number:,} {text}" for text, number in shown]
    if others := counts.total() - sum(number for _, number in shown):
        texts.append(f"{others:,} more")
    return texts


def _get_icmp_name(address: bytes, names: Mapping[str, str]) -> str:
    text = str(ipaddress.ip_address(address))
    return format_one_line(names.get(text, text))
