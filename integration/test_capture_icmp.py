"""Let a Linux router send ICMP errors, record them with tcpdump and with the pod's program, and compare with tshark."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from probes.routers import ROUTER, TARGET, Row, row

from linux_only import require_root
from meshkit.diagnosis.capture.capture_container import PROGRAM
from meshkit.diagnosis.capture.capture_session import CaptureSession, read_file
from meshkit.diagnosis.capture.pcap_files import CaptureWriter
from meshkit.diagnosis.capture.pod import captured_packets
from meshkit.diagnosis.capture.pod.captured_packets import Packet
from meshkit.lab.lab_processes import wait_until
from meshkit.report import capture_output

NAMES = ("mkicmp-source", "mkicmp-router", "mkicmp-target")
PORT = 8443
LAST_PORT = 8444
"""The port of the last connection. A recording that contains this connection is complete."""

MTU = 1300
CANARY = b"canary-8e41d2"
PROHIBITED = {"4": "10.97.3.1", "6": "fd97:3::1"}
UNREACHABLE = {"4": "10.97.4.1", "6": "fd97:4::1"}
FAR = {"4": "10.97.2.3", "6": "fd97:2::3"}
SERVER = f"""
import socket
server = socket.create_server(("", {PORT}), family=socket.AF_INET6, dualstack_ipv6=True)
server.settimeout(60)
print("ready", flush=True)
for _ in range(2):
    with server.accept()[0] as connection:
        while connection.recv(65536):
            pass
"""
CLIENT = f"""
import select, socket
for host in {list(TARGET.values())}:
    with socket.create_connection((host, {PORT}), timeout=30) as upload:
        upload.sendall({CANARY!r} * 400)
        upload.shutdown(socket.SHUT_WR)
        upload.recv(1)
failing = []
for host in {[*PROHIBITED.values(), *UNREACHABLE.values(), *FAR.values()]}:
    each = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)
    if host in {list(FAR.values())}:
        hops = (socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS) if ":" in host else (socket.IPPROTO_IP, socket.IP_TTL)
        each.setsockopt(*hops, 1)
    each.setblocking(False)
    each.connect_ex((host, {PORT}))
    failing.append(each)
for each in failing:
    assert select.select([], [each], [], 30)[1], "no ICMP error has ended the attempt"
socket.socket().connect_ex(({TARGET["4"]!r}, {LAST_PORT}))
"""
FIELDS = ("ip.src", "ip.dst", "icmp.type", "icmp.code", "icmp.mtu", "tcp.srcport")
V6_FIELDS = ("ipv6.src", "ipv6.dst", "icmpv6.type", "icmpv6.code", "icmpv6.mtu", "tcp.srcport")


@contextmanager
def start(namespace: str, *argv: str | Path) -> Iterator[Any]:
    """Run a program in a network namespace. The program also ends if the test is killed."""
    command = ["ip", "netns", "exec", namespace, "timeout", "120", *argv]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0) as process:
        try:
            yield process
        finally:
            process.terminate()


def read_records(program: Any) -> Iterator[Packet | dict[str, Any]]:
    reader = captured_packets.RecordReader()
    while chunk := program.stdout.read(1 << 16):
        yield from reader.feed(chunk)
    pytest.fail(f"the pod's program has ended: {program.stderr.read()}")


def record(network: Row, folder: Path) -> dict[str, Any]:
    """Cause the errors, and write the files ``tcpdump`` and ``pod``. Return the live capture's document."""
    options = json.dumps({"ports": [PORT, LAST_PORT], "longest_s": 120})
    dump = ("tcpdump", "-ni", "eth0", "-Z", "root", "--immediate-mode", "-s", "2000", "-Uw", folder / "tcpdump")
    with (
        start(NAMES[2], sys.executable, "-c", SERVER) as server,
        start(NAMES[0], *dump) as tcpdump,
        start(NAMES[0], sys.executable, *PROGRAM.create_loader_command(options)[1:]) as program,
        CaptureWriter(folder / "pod") as writer,
    ):
        program.stdin.write(PROGRAM.archive)
        assert server.stdout.readline() == b"ready\n"
        assert b"listening on eth0" in tcpdump.stderr.readline()
        records = read_records(program)
        assert next(records) == {"lost": 0, "buffer": 0}
        network.probe(CLIENT)
        session = CaptureSession("pod", writer=writer)
        for packet in (each for each in records if isinstance(each, Packet)):
            session.take(packet)
            if has_last_connection(session.result()):
                break
        wait_until(lambda: has_last_connection(read_file(folder / "tcpdump")), 30, "tcpdump to write all packets")
    return capture_output.as_json(session.result())


def has_last_connection(result: Any) -> bool:
    return any(each.server_port == LAST_PORT for each in result.connections)


@pytest.fixture(scope="module")
def recorded(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, Any]]:
    require_root("network namespaces")
    folder = tmp_path_factory.mktemp("icmp")
    with row(NAMES) as network:
        # The target keeps its MTU, so that it advertises an MSS that is too large for the router.
        network.within(NAMES[1], "ip", "link", "set", "right", "mtu", str(MTU))
        for version in ROUTER:
            network.within(NAMES[1], "ip", f"-{version}", "route", "add", "prohibit", PROHIBITED[version])
            network.within(NAMES[1], "ip", f"-{version}", "route", "add", "unreachable", UNREACHABLE[version])
        return folder, record(network, folder)


def ask_tshark(path: Path) -> Counter[tuple[Any, ...]]:
    """Count the errors by sender, quoted destination, type, code, MTU and the client's port."""
    found: Counter[tuple[Any, ...]] = Counter()
    for protocol, fields in (("icmp", FIELDS), ("icmpv6", V6_FIELDS)):
        command = ["tshark", "-nr", str(path), "-Y", f"{protocol} && tcp", "-Tfields", *(f"-e{f}" for f in fields)]
        for line in subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines():
            sources, destinations, *numbers = line.split("\t")
            found[sources.split(",")[0], destinations.split(",")[1], *(int(n) if n else None for n in numbers)] += 1
    return found


def count_errors(document: dict[str, Any]) -> Counter[tuple[Any, ...]]:
    found: Counter[tuple[Any, ...]] = Counter()
    for connection in document["connections"]:
        for error in connection["icmp_errors"]:
            values = (error[name] for name in ("sender", "quoted_destination", "type", "code", "mtu"))
            found[*values, connection["client_port"]] += error["count"]
    return found


def test_errors_agree_with_tshark(recorded: tuple[Path, dict[str, Any]]) -> None:
    folder, live = recorded
    expected = ask_tshark(folder / "tcpdump")
    assert len(expected) == 8
    assert count_errors(live) == expected
    assert ask_tshark(folder / "pod") == expected
    for name in ("tcpdump", "pod"):
        command = [Path(sys.executable).with_name("meshkit"), "capture", "--read", folder / name, "-o", "json"]
        assert count_errors(json.loads(subprocess.check_output(command))) == expected


def test_each_connection_shows_what_the_router_did(recorded: tuple[Path, dict[str, Any]]) -> None:
    _, live = recorded
    found = {
        (connection["server_address"], connection["state"], error["reason"], error["sender"], error["mtu"])
        for connection in live["connections"]
        for error in connection["icmp_errors"]
    }
    expected: set[tuple[Any, ...]] = set()
    for version, router in ROUTER.items():
        expected |= {
            (TARGET[version], "closed", "too_big", router, MTU),
            (PROHIBITED[version], "unanswered", "prohibited", router, None),
            (UNREACHABLE[version], "unanswered", "unreachable", router, None),
            (FAR[version], "unanswered", "ttl_exceeded", router, None),
        }
    assert found == expected
    assert (live["skipped"], live["icmp_errors_without_connection"]) == ({}, [])


def test_quoted_payload_stays_in_pod(recorded: tuple[Path, dict[str, Any]]) -> None:
    folder, _ = recorded
    quotes = subprocess.check_output(["tcpdump", "-r", folder / "tcpdump", "-w", "-", "icmp or icmp6"])
    assert CANARY in quotes
    assert CANARY not in (folder / "pod").read_bytes()
