"""Test parsing the files in /proc/net. The examples are in little-endian order."""

from __future__ import annotations

import pytest

from meshkit.diagnosis.trace.common.container_readings import Sockets, parse_sockets

HEAD = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid\n"


def create_row(address: str, state: str, resent: int = 0) -> str:
    return f"   1: {address} 0104630A:9C40 {state} 00000000:00000000 01:00000062 {resent:08X}     0\n"


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        ("0100007F:1F90", ("127.0.0.1", 8080)),
        ("00000000:0050", ("0.0.0.0", 80)),  # noqa: S104 - an address of another program
        ("0600990A:4E20", ("10.153.0.6", 20000)),
        ("00000000000000000000000000000000:1F90", ("::", 8080)),
        ("00000000000000000000000001000000:1F90", ("::1", 8080)),
        ("0000000000000000FFFF00000600990A:1F90", ("10.153.0.6", 8080)),
        ("B80D0120000000000000000001000000:1F90", ("2001:db8::1", 8080)),
    ],
)
def test_listeners_have_usual_form(address: str, expected: tuple[str, int]) -> None:
    assert parse_sockets(HEAD + create_row(address, "0A")).listeners == {expected}


@pytest.mark.parametrize(("resent", "recent"), [(0, 1), (2, 1), (3, 0), (10, 0)])
def test_half_open_connection_is_recent_until_third_retransmission(resent: int, recent: int) -> None:
    found = parse_sockets(HEAD + create_row("0600990A:20FB", "03", resent))
    assert (found.half_open, found.recent_half_open) == ({("10.99.4.1", 40000)}, recent)


@pytest.mark.parametrize(("transport", "port", "other"), [("TCP", 80, 53), ("UDP", 53, 80)])
def test_transport_selects_listeners(transport: str, port: int, other: int) -> None:
    found = parse_sockets(HEAD + create_row("0100007F:0050", "0A") + create_row("0100007F:0035", "07"), transport)
    assert (found.listeners, found.other_ports) == ({("127.0.0.1", port)}, {other})


def test_counters_get_names_from_line_above() -> None:
    text = "TcpExt: ListenOverflows\nTcpExt: 3\nIp: Forwarding\nIp: 1\nTcp: MaxConn OutRsts\nTcp: -1 4\n"
    assert parse_sockets(text + HEAD).counters == {"ListenOverflows": 3, "OutRsts": 4}


@pytest.mark.parametrize("line", ["", "cat: /proc/net/tcp6: No such file", "1: x", create_row("0600990A:20FB", "02")])
def test_other_lines_are_ignored(line: str) -> None:
    assert parse_sockets(HEAD + line) == Sockets(frozenset(), frozenset(), {})


@pytest.mark.parametrize(("host", "count"), [("10.99.4.1", 2), ("10.99.4.2", 0), ("gateway.example", 2)])
def test_open_and_closed_connections_count_but_attempts_do_not(host: str, count: int) -> None:
    rows = "".join(create_row("0600990A:20FB", state) for state in ("01", "06", "02"))
    assert parse_sockets(HEAD + rows).count_connections(host, 40_000) == count


def test_text_without_table_has_no_result() -> None:
    assert parse_sockets("cat: /proc/net/tcp: No such file") is None
