"""Test name resolution with slow and failing resolvers."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Any

import pytest

from meshkit.lab.lab_processes import wait_until
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Sample
from meshkit.probes.transport import host_names
from meshkit.probes.transport.host_names import parse_address
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.once import SERIES, observe


@pytest.fixture
def hanging(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Block lookups of names below .hangs until the test ends. Return all lookups."""
    release, asked = threading.Event(), []

    def getaddrinfo(host: str, port: Any, **_: Any) -> list[Any]:
        asked.append(host)
        if host.endswith(".hangs"):
            release.wait()
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", port or 0))]

    monkeypatch.setattr(host_names.socket, "getaddrinfo", getaddrinfo)
    yield asked
    release.set()


def run(targets: list[TcpTarget], timeout_s: float) -> list[Sample]:
    samples: list[Sample] = []
    resources = ProbeResources()
    try:
        probes = [Probe(f"p{n}", SERIES, target, timeout_s=timeout_s) for n, target in enumerate(targets)]
        Engine(resources, lambda _, sample: samples.append(sample)).run(probes, count=1)
    finally:
        resources.close()
    return samples


def test_resolver_that_hangs_does_not_delay_deadline(hanging: list[str]) -> None:
    begin = monotonic()
    sample = observe(TcpTarget("name.hangs", 80), timeout_s=0.1)
    assert (sample.reason, sample.rtt_s) == ("timeout_resolve", None)
    assert monotonic() - begin < 2
    assert hanging == ["name.hangs"]


def test_probes_of_one_name_share_a_lookup(hanging: list[str]) -> None:
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        targets = [TcpTarget("dead.hangs", port)] * (host_names.THREADS + 8) + [TcpTarget("alive.test", port)]
        reasons = [sample.reason for sample in run(targets, 0.5)]
    assert sorted(set(reasons)) == ["ok", "timeout_resolve"]
    assert reasons.count("ok") == 1
    assert hanging.count("dead.hangs") == 1


def test_many_names_are_resolved_concurrently(hanging: list[str]) -> None:
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        samples = run([TcpTarget(f"n{n}.test", port) for n in range(300)], 5)
    assert {sample.reason for sample in samples} == {"ok"}
    assert len(samples) == len(hanging) == 300


def test_empty_answer_of_resolver_is_name_no_data(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host_names.socket, "getaddrinfo", lambda *_, **__: [])
    assert observe(TcpTarget("name.test", 80)).reason == "name_no_data"


@pytest.mark.parametrize("host", ["a" * 64 + ".test", "\ud800.test", "a\x00b", "b\u00fccher\u3002\u3002test"])
def test_invalid_host_name_is_not_found(host: str) -> None:
    assert observe(TcpTarget(host, 80)).reason == "name_not_found"


@pytest.mark.parametrize(
    ("host", "address"), [("127.0.0.1", "127.0.0.1"), ("0:0::1", "::1"), ("fe80::1%lo", None), ("localhost", None)]
)
def test_parse_address_uses_kernel_notation(host: str, address: str | None) -> None:
    found = parse_address(host, 80)
    assert (found[1][0] if found else None) == address


def test_close_closes_descriptors(hanging: list[str]) -> None:
    before = len(list(Path("/dev/fd").iterdir()))
    for _ in range(20):
        observe(TcpTarget("name.hangs", 80), timeout_s=0.01)
    assert len(list(Path("/dev/fd").iterdir())) == before
    wait_until(lambda: len(hanging) >= 20, 60, "all lookups")  # a thread can start its lookup after the probe's timeout
    assert len(hanging) == 20


def test_process_exits_while_resolver_hangs() -> None:
    # The threads of a ThreadPoolExecutor would keep the process running until the lookup ends.
    code = (
        "import socket, threading\n"
        "socket.getaddrinfo = lambda *_, **__: threading.Event().wait()\n"
        "from probes.once import observe\n"
        "from meshkit.probes.mechanisms.tcp import TcpTarget\n"
        "print(observe(TcpTarget('name.test', 80), timeout_s=0.05).reason)\n"
    )
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    argv = [sys.executable, "-c", code]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=20, env=environment, check=False)
    assert done.stdout == "timeout_resolve\n", done.stderr


def test_address_cache_is_bounded() -> None:
    assert parse_address.cache_info().maxsize == 65536
    resources = ProbeResources()
    before = {name: len(value) for name, value in vars(resources).items() if isinstance(value, dict)}
    for number in range(100):
        with suppress(StopIteration):
            next(resources.resolve(Sample(), f"192.0.2.{number}", 80))
    assert {name: len(value) for name, value in vars(resources).items() if isinstance(value, dict)} == before
    resources.close()
