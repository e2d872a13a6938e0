"""Test the phases and the expected responses of HTTP probes."""

from __future__ import annotations

import os
import queue
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.probe import Probe, parse_probe
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.authority import Authority, server_context
from probes.once import CLOCK, SERIES, observe

HELLO = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello\n"


@pytest.fixture(scope="module")
def ca() -> Authority:
    return Authority()


def _return_request(connection: socket.socket) -> None:
    head = responders.read_head(connection)
    connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(head), head))


def test_request_has_phases_and_kernel_round_trip() -> None:
    with responders.tcp(responders.http(HELLO)) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/", contains="hello"))
    assert sample.ok, sample
    assert set(sample.phases) == {"connect", "write", "processing", "transfer"}
    assert sample.rtt_source == CLOCK
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s <= sample.total_s + sample.rtt_error_s


def test_https_has_tls_phase_and_certificate(ca: Authority, tmp_path: Path) -> None:
    with responders.tls(server_context(ca.leaf(), tmp_path), responders.http(HELLO)) as port:
        sample = observe(HttpTarget(f"https://localhost:{port}/", roots=ca.root))
    assert sample.ok, sample
    assert set(sample.phases) == {"resolve", "connect", "tls", "write", "processing", "transfer"}
    assert sample.certificate


def test_request_contains_target_values() -> None:
    seen: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        seen.append(responders.read_head(connection))
        connection.sendall(HELLO)

    with responders.tcp(serve) as port:
        headers = ("Host: web.example", "X-Trace: 1", "User-Agent: other")
        target = HttpTarget(f"http://127.0.0.1:{port}/a b?c=d", method="POST", headers=headers, body="12345")
        assert observe(target).ok
    lines = seen[0].split(b"\r\n")
    assert lines[0] == b"POST /a%20b?c=d HTTP/1.1"
    assert {b"Host: web.example", b"X-Trace: 1", b"User-Agent: other", b"Content-Length: 5"} <= set(lines)
    assert seen[0].endswith(b"\r\n\r\n12345")


def test_connect_host_replaces_address_of_url() -> None:
    with responders.tcp(_return_request) as port:
        target = HttpTarget(
            "http://web.invalid/", connect_host="127.0.0.1", connect_port=port, contains="Host: web.invalid"
        )
        assert observe(target).ok


@pytest.mark.parametrize(
    ("wanted", "answer", "reason"),
    [
        pytest.param({}, b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", "http_status", id="not found"),
        pytest.param(
            {"statuses": (404,)}, b"HTTP/1.1 404\r\nContent-Length: 0\r\n\r\n", "ok", id="not found, as hoped"
        ),
        pytest.param({"statuses": (204,)}, HELLO, "http_status", id="good, but not the expected status"),
        pytest.param({}, b"HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n", "http_status", id="a redirect not followed"),
        pytest.param({"contains": "world"}, HELLO, "http_body", id="a text that is missing"),
        pytest.param({"max_bytes": 5}, HELLO, "http_too_large", id="one byte too many"),
        pytest.param({"max_bytes": 6}, HELLO, "ok", id="exactly as much as may come"),
        pytest.param(
            {},
            b"HTTP/1.1 403 Forbidden\r\nContent-Length: 19\r\n\r\nRBAC: access denied",
            "denied",
            id="the mesh refuses",
        ),
        pytest.param(
            {}, b"HTTP/1.1 403 Forbidden\r\nContent-Length: 3\r\n\r\nno\n", "http_status", id="the service refuses"
        ),
    ],
)
def test_response_is_compared_with_expected_values(wanted: dict[str, Any], answer: bytes, reason: str) -> None:
    with responders.tcp(responders.http(answer, stays=False)) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/", **wanted), timeout_s=2.0)
    assert sample.reason == reason, sample


@pytest.mark.parametrize(
    "values",
    [
        {"url": "example.com"},
        {"url": "ftp://example.com/"},
        {"url": "http:///path"},
        {"url": "http://user:secret@example.com/"},
        {"url": "http://exä mple.com/"},
        {"url": "http://example.com:0/"},
        {"matches": "("},
        {"url": "http://example.com:port/"},
        {"method": "GET /"},
        {"headers": ("no colon",)},
        {"headers": ("A: b\r\nC: d",)},
        {"headers": ("Content-Length: 5",)},
        {"version": "3"},
        {"verify": "perhaps"},
    ],
)
def test_target_rejects_invalid_values(values: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=r".") as refusal:
        HttpTarget(**{"url": "http://example.com/", **values})
    assert "secret" not in str(refusal.value)


def test_target_survives_json() -> None:
    target = HttpTarget("https://example.com/", headers=("A: b",), statuses=(200, 204), verify="none")
    probe = Probe("id", SERIES, target)
    assert parse_probe(probe.as_json()) == probe


@pytest.fixture
def faulty(ca: Authority, tmp_path: Path) -> Iterator[list[HttpTarget]]:
    """Yield HTTP targets that cause all kinds of results."""
    with ExitStack() as stack:
        plain = [
            stack.enter_context(responders.tcp(serve))
            for serve in (
                responders.http(HELLO),
                responders.http(b"rubbish"),
                responders.stay,
                responders.reset,
            )
        ]
        context = server_context(ca.leaf(), tmp_path)
        secure = stack.enter_context(responders.tls(context, responders.http(HELLO)))
        yield [
            *(HttpTarget(f"http://127.0.0.1:{port}/") for port in plain),
            HttpTarget(f"https://127.0.0.1:{secure}/", roots=ca.root),
            HttpTarget(f"https://127.0.0.1:{secure}/"),
            HttpTarget(f"https://127.0.0.1:{secure}/", roots=ca.root, version="2"),
            HttpTarget(f"https://127.0.0.1:{plain[2]}/"),
        ]


def test_http_probes_close_descriptors(faulty: list[HttpTarget]) -> None:
    resources = ProbeResources()
    before = _descriptors()
    reasons = {observe(target, timeout_s=0.1, resources=resources).reason for _ in range(10) for target in faulty}
    assert {"ok", "http_garbage", "timeout_processing", "tls_untrusted", "tls_alpn", "timeout_tls"} <= reasons
    deadline = time.monotonic() + 5.0
    while _descriptors() > before and time.monotonic() < deadline:
        os.sched_yield()  # the servers' threads still close their ends
    assert _descriptors() <= before
    resources.close()


def _descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


def test_server_that_keeps_connection_reads_its_end_instead_of_reset() -> None:
    has_ended = threading.Event()
    rest: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def serve(connection: socket.socket) -> None:
        responders.read_head(connection)
        connection.sendall(HELLO)
        has_ended.wait()
        rest.put(connection.recv(1))

    with responders.tcp(serve) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/"))
        has_ended.set()
        assert (sample.ok, rest.get(timeout=30)) == (True, b"")
