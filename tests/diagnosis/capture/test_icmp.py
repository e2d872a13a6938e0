"""Test ICMP errors in captures. integration/test_capture_icmp.py compares a kernel's errors with tshark."""

from __future__ import annotations

import ipaddress
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture import files
from diagnosis.capture.traffic import CLIENT, MS, ROUTER, SERVER, Wire, tls
from meshkit.diagnosis.capture import packet_headers
from meshkit.diagnosis.capture.capture_session import CaptureSession, read_file
from meshkit.diagnosis.capture.packet_headers import IcmpError
from meshkit.diagnosis.capture.pcap_files import CaptureWriter
from meshkit.diagnosis.capture.pod.captured_packets import count_kept_bytes
from meshkit.report import capture_output

CANARY = b"canary-51c7e0"


def analyze(packets, sni=""):
    session = CaptureSession("test", sni)
    for packet in packets:
        session.take(packet)
    return session.result()


def pack(address):
    return ipaddress.ip_address(address).packed


def create_error(*, v6):
    """Return a connection whose last packet is an error that quotes payload."""
    wire = Wire(v6=v6).handshake()
    wire.reject(wire.send(80, "PA", CANARY), *((2, 0) if v6 else (3, 4)), mtu=1300)
    return wire


ERRORS = {v6: create_error(v6=v6).packets for v6 in (False, True)}


@pytest.mark.parametrize(
    ("v6", "kind", "code", "mtu", "text"),
    [
        (False, 3, 4, 1300, "fragmentation needed (MTU 1300)"),
        (False, 3, 4, 0, "fragmentation needed"),
        (False, 3, 13, 1300, "prohibited"),
        (False, 3, 1, 0, "unreachable"),
        (False, 3, 2, 0, "protocol unreachable"),
        (False, 3, 3, 0, "port unreachable"),
        (False, 3, 200, 0, "unreachable"),
        (False, 11, 0, 0, "time exceeded"),
        (True, 2, 0, 1280, "packet too big (MTU 1280)"),
        (True, 1, 1, 0, "prohibited"),
        (True, 1, 0, 0, "unreachable"),
        (True, 1, 4, 0, "port unreachable"),
        (True, 3, 0, 0, "time exceeded"),
    ],
)
def test_tables_name_error_and_sender(v6, kind, code, mtu, text):
    wire = Wire(v6=v6)
    wire.reject(wire.send(0, "S"), kind, code, mtu=mtu)
    tables = capture_output.as_tables(analyze(wire.packets), connections=True)
    expected = ("icmp", f"1 {text} from {'fd00::9' if v6 else ROUTER}")
    assert [(columns[-1], row[-1]) for columns, (row,) in tables] == [expected, expected]


def test_tables_without_errors_have_no_column_for_them():
    assert not any(
        "icmp" in columns for columns, _ in capture_output.as_tables(analyze(tls().packets), connections=True)
    )


def test_errors_belong_to_quoted_connection_in_both_directions():
    wire = tls()
    wire.reject(wire.packets[3], 3, 4, mtu=1300)
    wire.reject(wire.packets[4], 3, 4, mtu=1400)
    found, other = analyze([*wire.packets, *tls(client_port=40001).packets]).connections
    assert found.icmp_errors == {
        IcmpError("too_big", 3, 4, pack(ROUTER), pack(SERVER), 1300): 1,
        IcmpError("too_big", 3, 4, pack(ROUTER), pack(CLIENT), 1400): 1,
    }
    assert other.icmp_errors == {}
    assert (found.client, found.server) == (other.client, other.server)


@pytest.mark.parametrize(("code", "state"), [(13, "unanswered"), (4, "opening")])
def test_rejected_syn_fails_without_waiting(code, state):
    wire = Wire()
    wire.reject(wire.send(0, "S"), 3, code)
    (totals,) = analyze(wire.packets).destinations.values()
    assert totals.states == {state: 1}


def test_error_without_connection_is_reported_separately():
    result = analyze(ERRORS[False][-1:])
    assert (result.connections, result.skipped) == ((), {})
    assert list(capture_output.remarks(result))[-1].endswith(f"(MTU 1300) from {ROUTER} for packets to {SERVER}")


def test_sni_selects_only_errors_of_matching_connections():
    wires = (tls("wanted"), tls("other", client_port=40001))
    for wire in wires:
        wire.reject(wire.packets[3], 3, 13)
    result = analyze([*wires[0].packets, *wires[1].packets, ERRORS[True][-1]], sni="wanted")
    assert [sum(totals.icmp_errors.values()) for totals in result.destinations.values()] == [1]
    assert result.unmatched_errors == {}


@pytest.mark.parametrize(("v6", "needed"), [(False, 56), (True, 96)])
def test_error_needs_quote_up_to_sequence_number(v6, needed):
    *before, error = ERRORS[v6]
    assert count_kept_bytes(error.data) == needed
    for size in range(needed + 1):
        result = analyze([*before, error._replace(data=error.data[:size])])
        counts = (len(result.connections[0].icmp_errors), sum(result.skipped.values()))
        assert counts == ((1, 0) if size == needed else (0, 1)), size


def test_error_with_length_for_extensions_is_decoded():
    # Routers in MPLS networks set the length of the quote (RFC 4884), which truncation makes wrong.
    *before, error = ERRORS[False]
    data = error.data[:25] + bytes([32]) + error.data[26:]
    assert analyze([*before, error._replace(data=data)]).connections[0].icmp_errors


def test_error_about_other_protocol_is_skipped_and_keeps_no_payload():
    error = ERRORS[False][-1]
    data = error.data[:37] + bytes([17]) + error.data[38:]
    assert analyze([error._replace(data=data)]).skipped == {"not TCP": 1}
    assert count_kept_bytes(data) == 48


@given(st.booleans(), st.dictionaries(st.integers(0, 75), st.integers(0, 255), max_size=4))
def test_damaged_error_is_counted_once(v6, changes):
    error = ERRORS[v6][-1]
    data = bytes(changes.get(place, byte) for place, byte in enumerate(error.data))
    result = analyze([error._replace(data=data)])
    assert len(result.connections) + len(result.unmatched_errors) + len(result.skipped) == 1
    assert capture_output.as_json(result)["packets"] == 1
    assert list(capture_output.remarks(result))


@pytest.mark.parametrize("v6", [False, True])
def test_written_file_has_error_without_payload(tmp_path, v6):
    (tmp_path / "in").write_bytes(files.pcap(101, [(packet.time_ns, packet.data) for packet in ERRORS[v6]]))
    with CaptureWriter(tmp_path / "out", directions=False) as writer:
        (first,) = read_file(tmp_path / "in", writer=writer).connections
    assert CANARY not in (tmp_path / "out").read_bytes()
    assert read_file(tmp_path / "out").connections[0].icmp_errors == first.icmp_errors != {}


def test_error_on_two_interfaces_counts_once(tmp_path):
    frames = [(each.time_ns, files.cooked2(each.data, interface=place)) for each in ERRORS[False] for place in (2, 3)]
    (tmp_path / "any").write_bytes(files.pcap(276, frames))
    result = read_file(tmp_path / "any")
    assert (list(result.connections[0].icmp_errors.values()), result.copies) == ([1], len(ERRORS[False]))


def test_flood_is_decoded_only_up_to_limit(monkeypatch):
    monkeypatch.setattr(packet_headers, "MAX_BURST", 20)
    *before, error = ERRORS[False]
    later = error._replace(time_ns=error.time_ns + 55 * MS)
    result = analyze([*before, *[error] * 500, *[later, error] * 250])
    assert list(result.connections[0].icmp_errors.values()) == [25]
    assert result.skipped == {packet_headers.TOO_MANY: 975}


def test_errors_of_many_senders_keep_their_number_and_reason():
    wire = tls()
    for host in range(40):
        wire.reject(wire.packets[3], 3, 13, sender=f"10.0.1.{host}")
    result = analyze(wire.packets)
    (totals,) = result.destinations.values()
    for errors in (result.connections[0].icmp_errors, totals.icmp_errors):
        assert (len(errors), errors[IcmpError("prohibited")]) == (17, 24)
    ((_, (row,)),) = capture_output.as_tables(result, connections=False)
    assert (
        row[-1] == "24 prohibited from other senders, 1 prohibited from 10.0.1.24, 1 prohibited from 10.0.1.25, 14 more"
    )


def test_frequent_error_keeps_its_sender_after_many_rare_ones():
    wire = tls()
    for host in range(20):
        wire.reject(wire.packets[3], 3, 13, sender=f"10.0.1.{host}")
    for _ in range(10):
        wire.reject(wire.packets[3], 3, 4, mtu=1300)
    ((_, (row,)),) = capture_output.as_tables(analyze(wire.packets), connections=False)
    assert row[-1].startswith(f"10 fragmentation needed (MTU 1300) from {ROUTER}, 5 prohibited from other senders")


def test_error_for_earlier_use_of_ports_is_not_shown_at_new_connection():
    old = tls()
    new = Wire()
    new.send(500, "S", sequence=9_000_000)
    new.reject(old.packets[3], 3, 13)
    result = analyze([*old.packets, *new.packets])
    assert [connection.icmp_errors for connection in result.connections] == [{}]
    assert sum(result.unmatched_errors.values()) == 1


def test_only_errors_load_scapy(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)  # the simulation of macOS imports scapy
    (tmp_path / "plain").write_bytes(files.FILES["Ethernet"])
    (tmp_path / "errors").write_bytes(files.ICMP_ERRORS)
    code = """
import pathlib, sys
from meshkit.diagnosis.capture.capture_session import read_file
for name in sys.argv[1:]:
    read_file(pathlib.Path(name))
    print("scapy" in sys.modules)
"""
    command = [sys.executable, "-c", code, tmp_path / "plain", tmp_path / "errors"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == ("False\nTrue\n", "")
