"""Give the same names and answers to DNS probes and to dig, and compare."""

from __future__ import annotations

import os
import re
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import dns.flags
import dns.message
import dns.rrset
import pytest

from linux_only import require_programs
from meshkit.probes.mechanisms.dns import DnsTarget
from probes import responders
from probes.mechanisms.test_udp import server
from probes.once import observe

TIMEOUT_S = 60
REASONS = {"NOERROR": "ok", "NXDOMAIN": "name_not_found", "REFUSED": "dns_refused", "FORMERR": "dns_failed"}
Change = Callable[[bytes], bytes]


@contextmanager
def _serve(records: int, over_udp: Change) -> Iterator[int]:
    """Start a server whose TXT records contain the queried name. ``over_udp`` changes its UDP answers."""

    def answer(data: bytes) -> bytes:
        response = dns.message.make_response(dns.message.from_wire(data))
        name = response.question[0].name
        response.answer.append(dns.rrset.from_text(name, 5, "IN", "TXT", *(f"{name}{n}" for n in range(records))))
        return response.to_wire(max_size=65535)

    def over_tcp(connection: socket.socket) -> None:
        wire = answer(connection.recv(int.from_bytes(connection.recv(2)), socket.MSG_WAITALL))
        connection.sendall(len(wire).to_bytes(2) + wire)

    with responders.tcp(over_tcp) as port, socket.socket(type=socket.SOCK_DGRAM) as endpoint:
        endpoint.bind(("127.0.0.1", port))
        with server(lambda _, data, sender: endpoint.sendto(over_udp(answer(data)), sender), endpoint):
            yield port


def _compare(name: str, kind: str, port: int) -> str:
    """Check that dig gets the same status and records as the probe, and return the probe's reason."""
    require_programs("dig")
    options = ["+idnin", "+noidnout", "+noall", "+comments", "+answer", f"+timeout={TIMEOUT_S}"]
    command = ["dig", "-r", "@127.0.0.1", "-p", str(port), *options, "-q", name, "-t", kind]
    output = subprocess.check_output(command, text=True, env=os.environ | {"LC_ALL": "C.UTF-8"})
    theirs = REASONS[re.findall(r"status: (\w+)", output)[-1]], sorted(re.findall(r'TXT\s+(".*")', output))
    sample = observe(DnsTarget(name, kind, "127.0.0.1", port), timeout_s=TIMEOUT_S)
    assert (sample.reason, list(sample.answers or ())) == theirs
    return sample.reason


def _cut(length: int) -> Change:
    return lambda wire: wire[:2] + bytes([wire[2] | 2]) + wire[3:length]


def _refuse(rcode: int) -> Change:
    return lambda wire: wire[:3] + bytes([rcode]) + bytes(8)


@pytest.mark.parametrize(
    ("records", "change", "reason"),
    [
        pytest.param(60, _cut(512), "ok", id="cut inside a record"),
        pytest.param(60, _cut(24), "ok", id="cut after the question"),
        pytest.param(60, lambda wire: _cut(4)(wire) + bytes(8), "ok", id="truncated without a question"),
        pytest.param(500, _cut(512), "ok", id="11 kB over TCP"),
        pytest.param(100, bytes, "ok", id="larger than requested"),
        pytest.param(1, lambda wire: wire + bytes(3), "ok", id="padded"),
        pytest.param(1, _refuse(5), "dns_refused", id="refused without a question"),
        pytest.param(1, _refuse(1), "dns_failed", id="no EDNS"),
    ],
)
def test_answers_agree(records: int, change: Change, reason: str) -> None:
    with _serve(records, change) as port:
        assert _compare("a.test", "TXT", port) == reason


@pytest.mark.parametrize(
    ("name", "kind"),
    [("Bücher.test", "TXT"), ("faß.test", "TXT"), ("_a._tcp.例え.test.", "TXT"), (".", "TXT"), ("a.test", "ANY")],
)
def test_questions_agree(name: str, kind: str) -> None:
    with _serve(1, bytes) as port:
        assert _compare(name, kind, port) == "ok"


@pytest.mark.parametrize(
    ("fields", "flags"), [({}, []), ({"query_class": "CH"}, ["-c", "CH"]), ({"iterative": True}, ["+norecurse"])]
)
def test_class_and_recursion_agree(fields, flags):
    asked = []

    def answer(endpoint, data, sender):
        query = dns.message.from_wire(data)
        asked.append((query.question[0].to_text(), dns.flags.RD in query.flags))
        endpoint.sendto(dns.message.make_response(query).to_wire(), sender)

    require_programs("dig")
    with server(answer) as port:
        command = ["dig", "-r", "@127.0.0.1", "-p", str(port), f"+timeout={TIMEOUT_S}", "-t", "TXT", *flags]
        subprocess.check_output([*command, "-q", "a.test"])
        observe(DnsTarget("a.test", "TXT", "127.0.0.1", port, **fields), timeout_s=TIMEOUT_S)
    theirs, ours = asked
    assert ours == theirs
