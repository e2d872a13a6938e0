"""Test probes of servers whose greeting is late, or that replace a silent server."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

from meshkit.probes.control import run_warnings
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.mysql import MysqlTarget
from meshkit.probes.mechanisms.redis import RedisTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.authority import Authority, server_context
from probes.once import SERIES, observe

HANDSHAKE = b"\x07\x00\x00\x00\x0a8.4.0\x00"
DENIED = b"\x03\x00\x00\x02\xff\x15\x04"


class Database:
    """Greets as MySQL does once ``may_greet`` is set, and stores the replies."""

    def __init__(self) -> None:
        self.may_greet = threading.Event()
        self.replies: list[bytes] = []

    def __call__(self, connection: socket.socket) -> None:
        self.may_greet.wait(10)
        connection.sendall(HANDSHAKE)
        self.replies.append(connection.recv(1024))
        connection.sendall(DENIED)
        responders.stay(connection)


def run(target: Any, count: int, on_sample: Callable[[int], object], timeout_s: float = 5.0, **options: bool) -> Any:
    samples: list[Sample] = []

    def add(_: Probe, sample: Sample) -> None:
        samples.append(sample)
        on_sample(len(samples))

    resources = ProbeResources(**options)
    try:
        Engine(resources, add).run([Probe("p", SERIES, target, 0.005, timeout_s)], count=count)
    finally:
        resources.close()
    return samples


def test_greeting_after_end_of_probe_is_answered_and_remembered() -> None:
    database = Database()
    with responders.tcp(database) as port:
        samples = run(TcpTarget("127.0.0.1", port), 20, lambda _: database.may_greet.set(), may_repeat=False)
    assert samples[0].answers is None
    assert samples[-1].answers == ("greeting of MySQL", "8.4.0")
    assert [b"meshkit-probe" in each for each in database.replies] == [True] * len(samples)


def test_default_run_connects_twice_if_each_greeting_is_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(greeting, "SETTLE_S", 10.0)
    monkeypatch.setattr(greeting, "SILENT_S", 10.0)
    database = Database()
    database.may_greet.set()
    ended_probes = threading.Semaphore(0)

    def greet_late(connection: socket.socket) -> None:
        ended_probes.acquire(timeout=10)
        database(connection)

    with responders.tcp(greet_late) as port:
        samples = run(TcpTarget("127.0.0.1", port), 20, lambda _: ended_probes.release(), 0.5, may_repeat=False)
    assert [each.answers for each in samples] == [None, ("greeting of MySQL",)]
    assert [b"meshkit-probe" in each for each in database.replies] == [True, True]


@pytest.mark.parametrize("kind", [TcpTarget, MysqlTarget, TlsTarget, RedisTarget, HttpTarget])
def test_default_run_starts_one_probe_after_unreported_greeting(kind: Any) -> None:
    database = Database()
    samples: list[Sample] = []

    def add(_: Probe, sample: Sample) -> None:
        samples.append(sample)
        database.may_greet.set()

    resources = ProbeResources(may_repeat=False)
    with responders.tcp(database) as port, closing(resources):
        target = kind(url=f"http://127.0.0.1:{port}/") if kind is HttpTarget else kind("127.0.0.1", port)
        resources.servers["127.0.0.1", port].remember("mysql")
        probes = [Probe(str(number), SERIES, target, 0.005, 0.2) for number in range(5)]
        Engine(resources, add).run(probes, count=4)
    assert [each.answers for each in samples] == [("greeting of MySQL",)]


def test_timeout_of_probe_interrupts_no_handshake() -> None:
    database = Database()
    with responders.tcp(database) as port:
        [sample] = run(MysqlTarget("127.0.0.1", port), 1, lambda _: database.may_greet.set(), timeout_s=0.2)
    assert sample.reason == "timeout_processing"
    assert b"meshkit-probe" in database.replies[0]


def test_greeter_that_replaces_closing_server_is_noticed() -> None:
    database = Database()
    database.may_greet.set()
    serve: list[Callable[[socket.socket], None]] = [socket.socket.close]

    def serve_latest(connection: socket.socket) -> None:
        serve[-1](connection)

    with responders.tcp(serve_latest) as port:
        samples = run(TcpTarget("127.0.0.1", port), 160, lambda number: number == 10 and serve.append(database))
    assert samples[-1].answers
    assert sum(not each.answers for each in samples) < 10 + greeting.FIRST_CREDIT + 2 * greeting.CREDIT


def test_silent_server_gets_all_probes_without_new_phase() -> None:
    with responders.tcp(responders.stay) as port:
        samples = run(TcpTarget("127.0.0.1", port), 70, bool)
    assert [(each.reason, *each.phases) for each in samples] == [("ok", "connect")] * 70


def test_service_probe_answers_server_behind_sidecar(tmp_path: Any) -> None:
    database = Database()
    database.may_greet.set()
    resources = ProbeResources()
    with responders.tls(server_context(Authority("CA").leaf(), tmp_path), database) as port:
        target = TlsTarget("127.0.0.1", port, verify="none", greeting="\n", linger_s=2.0)
        samples = [observe(target, resources=resources) for _ in range(2)]
    resources.close()
    assert (samples[-1].reason, samples[-1].answers) == ("ok", ("greeting of MySQL", "8.4.0"))
    assert b"meshkit-probe" in database.replies[-1]


def test_schedules_warn_of_mechanisms_and_ports() -> None:
    entries = [
        ProbeSpec("db", "mysql", target={"host": "db"}),
        ProbeSpec("bastion", "tcp", target={"host": "bastion", "port": 22}),
        ProbeSpec("web", "tcp", target={"host": "web", "port": 80}),
    ]
    assert [text.split()[0] for text in run_warnings.describe_expected_risks(entries)] == ["db:", "bastion:"]
