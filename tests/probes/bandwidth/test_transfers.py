"""Test the packed sender and receiver with real sockets on loopback."""

from __future__ import annotations

import json
import socket
import socketserver
import threading
import time
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace

import pytest

from fakes.local_pods import LocalPods
from linux_only import needs_linux
from meshkit.base.events import ignore
from meshkit.probes.bandwidth import transfers
from meshkit.probes.bandwidth.bandwidth_report import MESH
from meshkit.probes.bandwidth.bandwidth_settings import Settings
from meshkit.probes.bandwidth.pod import transfer_receiver, transfer_sender, transfer_sockets
from meshkit.probes.bandwidth.transfers import Container, Proxy

pytestmark = needs_linux("TCP_INFO and /proc")

HOST = "127.0.0.1"
SETTINGS = Settings((("aks", "eks"),), (1, 4), test_s=30, max_bytes=6_000_000)
KEYS = {"sender_secret": "from-sender", "receiver_secret": "from-receiver"}
WAIT_S = 60


@pytest.fixture
def pods():
    return LocalPods()


@pytest.fixture
def path(pods):
    with socket.create_server((HOST, 0)) as free:
        port = free.getsockname()[1]
    container = Container(pods, "default", "pod", "agent")
    return transfers.Path("aks", "eks", "pods", container, container, HOST, port, HOST, port)


@contextmanager
def serve(handle):
    """Yield the port of a server that calls ``handle`` with each connection."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError):
                self.request.settimeout(WAIT_S)
                handle(self.request)

    with socketserver.ThreadingTCPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@contextmanager
def start_receiver(pods, **changes):
    request = {"address": HOST, "port": 0, "max_bytes": 10**6, "lifetime_s": WAIT_S, **KEYS, **changes}
    with transfers.PROGRAM.execute(pods, "receive", pod="", namespace="", container="") as execution:
        execution.send(json.dumps(request).encode() + b"\n")
        yield json.loads(next(execution.lines(time.monotonic() + WAIT_S, bool)))["port"]


def connect(port, first):
    connection = socket.create_connection((HOST, port), WAIT_S)
    connection.sendall(first)
    return connection


def read_all(connection):
    parts = []
    with suppress(ConnectionError):
        parts.extend(iter(lambda: connection.recv(1 << 16), b""))
    return b"".join(parts)


def test_each_test_stops_at_its_part_of_the_bytes(path, pods):
    outcome = transfers.run_tests(path, SETTINGS, ignore)

    assert outcome.error is None
    assert [(each.connections, each.sent_bytes, each.is_capped) for each in outcome.measurements] == [
        (1, 3_000_000, True),
        (4, 3_000_000, True),
    ]
    assert [process.returncode for process in pods.processes] == [0, 0]


def test_load_stops_at_its_time(path):
    outcome = transfers.run_tests(path, replace(SETTINGS, connections=(2,), test_s=1.5, max_bytes=10**12), ignore)

    (test,) = outcome.measurements
    assert not test.is_capped
    assert test.bits_per_second * test.measured_s / 8 < test.sent_bytes
    assert test.evidence.sender_busy > 0


def test_mesh_ignores_the_senders_counters_and_names_unreadable_proxies(path, monkeypatch):
    monkeypatch.setattr(
        transfers, "COUNTERS_SCRIPT", transfers.COUNTERS_SCRIPT.replace("[0-9]*", "$$")
    )  # a container has few processes
    monkeypatch.setattr(transfers, "COUNTERS_TIMEOUT_S", WAIT_S)
    gateway = Proxy("the gateway", replace(path.sender, name="distroless"), is_exit=True)
    mesh = replace(path, route=MESH, proxies=(Proxy("the sidecar", path.sender), gateway))

    outcome = transfers.run_tests(mesh, replace(SETTINGS, connections=(1,)), ignore)

    (test,) = outcome.measurements
    assert (test.evidence.retransmitted, test.evidence.receive_window_limited) == (None, None)
    assert test.evidence.has_unread_proxies
    assert outcome.notes == ["can't read the counters of the gateway: this needs sh and cat there"]


def test_sender_leaves_only_its_credit_in_a_proxy_that_forwards_nothing(monkeypatch):
    monkeypatch.setattr(transfer_sender, "DRAIN_S", 0)
    with ExitStack() as opened:
        server = opened.enter_context(socket.create_server((HOST, 0)))
        ping, data = (opened.enter_context(socket.create_connection(server.getsockname())) for _ in range(2))
        _, proxy = (opened.enter_context(server.accept()[0]) for _ in range(2))
        data.settimeout(0)
        with pytest.raises(transfer_sender.TransferError, match="no data arrived"):
            transfer_sender.Sender(transfer_sender.Test(0.2, 10**9, max_in_flight=1 << 25), ping, [data], ignore).run()
        data.close()
        assert len(read_all(proxy)) <= transfer_sender.FIRST_CREDIT_BYTES


@pytest.mark.parametrize(
    ("route", "response", "text"),
    [
        ("pods", b"HTTP/1.1 101 OK\r\nx-meshkit-secret: guessed\r\n\r\n", "another program responded"),
        (MESH, b"HTTP/1.1 403 Forbidden\r\n\r\n", "can't connect through the mesh"),
        (MESH, b"", "can't connect through the mesh"),
    ],
)
def test_other_program_gets_no_data(path, monkeypatch, route, response, text):
    monkeypatch.setattr(transfers, "PATIENCE_S", 0)
    received = []

    def handle(connection):
        if response:
            connection.sendall(response)
        else:
            connection.shutdown(socket.SHUT_WR)
        received.append(read_all(connection))

    with serve(handle) as port:
        outcome = transfers.run_tests(replace(path, route=route, port=port), SETTINGS, ignore)

    assert text in outcome.error.text
    assert not outcome.measurements
    assert [data.partition(transfer_sockets.END_OF_HEAD)[2] for data in received] == [b""]


def test_second_run_to_the_same_pod_is_refused(path, pods):
    with start_receiver(pods, port=path.port):
        outcome = transfers.run_tests(path, SETTINGS, ignore)
    assert outcome.error.text == "another bandwidth measurement is sending to eks"


def test_clients_without_the_secret_get_no_byte_and_block_nothing(pods):
    requests = [
        transfer_sockets.create_request("wrong", transfer_sockets.PING) + b"12345678",
        transfer_sockets.create_request(KEYS["receiver_secret"], transfer_sockets.DATA),
        b"GET / HTTP/1.1\r\n\r\n",
        b"\xff" * transfer_sockets.MAX_HEAD_BYTES,
    ]
    with start_receiver(pods) as port, ExitStack() as opened:
        assert [read_all(opened.enter_context(connect(port, each))) for each in requests] == [b""] * len(requests)
        silent = [opened.enter_context(connect(port, b"G")) for _ in range(transfer_receiver.MAX_STRANGERS + 1)]
        assert read_all(silent[0]) == b""
        own = opened.enter_context(
            connect(port, transfer_sockets.create_request(KEYS["sender_secret"], transfer_sockets.PING))
        )
        assert own.recv(1000) == transfer_sockets.create_response(KEYS["receiver_secret"])


def test_receiver_ends_if_the_sender_exceeds_the_bytes(pods):
    with (
        start_receiver(pods, lifetime_s=10 * WAIT_S) as port,
        connect(port, transfer_sockets.create_request(KEYS["sender_secret"], transfer_sockets.DATA)) as own,
    ):
        own.recv(1000)
        with suppress(ConnectionError):
            own.sendall(bytes(10**6 + 1))
        assert pods.processes[0].wait(WAIT_S) == 0


def test_receiver_ends_after_its_lifetime_although_stdin_stays_open(pods):
    with start_receiver(pods, lifetime_s=0.1):
        assert pods.processes[0].wait(WAIT_S) is not None


@pytest.mark.parametrize(
    ("last_s", "is_capped", "expected"),
    [
        pytest.param(6, False, 1000, id="data in buffers doesn't count"),
        pytest.param(3, False, 500, id="a stall until the end counts"),
        pytest.param(3, True, 1000, id="a capped test ends with its last byte"),
    ],
)
def test_rate_leaves_out_the_warm_up(last_s, is_capped, expected):
    reports = {100 + tick / 40: (max(0, tick - 10) * 25, 0.0) for tick in range(last_s * 40 + 1)}
    found = transfer_sender.summarize_reports(reports, 5, is_capped=is_capped)
    assert found["arrived_bytes"] / found["measured_s"] == pytest.approx(expected)
