"""Test the HTTP/1.1 requests of the trace's program against servers on the loopback interface."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest

from meshkit.diagnosis.trace.plain.collect.source_access import PROGRAM
from meshkit.diagnosis.trace.plain.pod import request_exchange, trace_messages
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Request
from probes import responders

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
HELLO = OK + b"Content-Length: 5\r\n\r\nhello"


def create_request(port: int, **fields) -> Request:
    return Request("127.0.0.1", port, **{"scheme": "http", "authority": "shop", "timeout_s": 30, **fields})


def send(response: bytes, *, stays: bool = True, **fields) -> Attempt:
    with responders.tcp(responders.http(response, stays=stays)) as port:
        return request_exchange.send(create_request(port, **fields))


@pytest.fixture(scope="module")
def program() -> Iterator[subprocess.Popen[bytes]]:
    """Start the packed program, which can import nothing but its archive and the standard library."""
    if sys.platform != "linux":
        pytest.skip("the program's loader needs Linux")
    _, *arguments = PROGRAM.create_loader_command("meshkit-test-http1")
    with subprocess.Popen([sys.executable, *arguments], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdin.write(PROGRAM.archive)
        yield process


BROKEN = {
    "chunk cut after an empty line": (CHUNKED + b"10\r\nhello\r\n\r\n", "body: closed"),
    "no end of the trailers": (CHUNKED + b"5\r\nhello\r\n0\r\n", "body: closed"),
    "invalid chunk size": (CHUNKED + b"zz\r\nhello\r\n0\r\n\r\n", "invalid HTTP response: invalid chunk size"),
    "invalid length": (OK + b"Content-Length: 5x\r\n\r\nhello", "invalid HTTP response: invalid content-length"),
    "conflicting lengths": (
        OK + b"Content-Length: 5\r\nContent-Length: 6\r\n\r\nhello",
        "invalid HTTP response: conflicting values of content-length",
    ),
    "header without a colon": (OK + b"canary\r\n\r\nhello", "invalid HTTP response: a header has no colon"),
}


@pytest.mark.parametrize("name", BROKEN)
def test_program_reports_broken_response_as_failure(program: subprocess.Popen[bytes], name: str) -> None:
    response, text = BROKEN[name]
    with responders.tcp(responders.http(response, stays=False)) as port:
        program.stdin.write(json.dumps([("Request", vars(create_request(port)), 0)]).encode() + b"\n")
        program.stdin.flush()
        line = program.stdout.readline()
    attempt = Attempt(**json.loads(line)[0])
    assert not attempt.ok
    assert (str(attempt), attempt.stage, attempt.status, attempt.is_answer) == (text, "body", 200, True)
    assert b"canary" not in line


def test_invalid_chunk_size_fails_before_its_line_ends() -> None:
    assert not send(CHUNKED + b"hello").ok


@pytest.mark.parametrize(
    ("response", "stays"),
    [
        pytest.param(HELLO, True, id="length"),
        pytest.param(OK + b"Content-Length: 5, 5\r\n\r\nhello", True, id="listed length"),
        pytest.param(CHUNKED + b"5\r\nhello\r\n0\r\nA: b\r\n\r\n", False, id="chunks"),
        pytest.param(b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + HELLO, True, id="interim response"),
        pytest.param(b"HTTP/1.0 200 OK\n\nhello", False, id="until the connection ends"),
        pytest.param(CHUNKED + b"5\r\nhello\r\n", True, id="stream of chunks that pauses"),
        pytest.param(OK + b"\r\nhello", True, id="stream without a length that pauses"),
    ],
)
def test_valid_response_succeeds(response: bytes, *, stays: bool) -> None:
    attempt = send(response, stays=stays)
    assert (attempt.ok, attempt.status, attempt.received) == (True, 200, 5)


@pytest.mark.parametrize(("stays", "error"), [(True, trace_messages.TIMEOUT), (False, trace_messages.CLOSED)])
def test_short_body_fails_with_its_size(error: str, *, stays: bool) -> None:
    attempt = send(HELLO[:-2], stays=stays, timeout_s=1 if stays else 30)
    assert (attempt.stage, attempt.error, attempt.received) == ("body", error, 3)


def test_download_stops_at_limit() -> None:
    assert send(OK + b"Content-Length: 999\r\n\r\nhello", max_bytes=5).ok


def test_headers_of_final_response_are_recorded() -> None:
    head = b"HTTP/1.1 302 Found\r\nLocation: /a\r\nSet-Cookie: a\r\nX-Kong-Upstream-Latency: 1\r\nContent-Length: 0"
    attempt = send(b"HTTP/1.1 100 Continue\r\n\r\n" + head + b"\r\n\r\n")
    assert (attempt.location, attempt.sets_cookie, attempt.is_relayed) == ("/a", True, True)
    assert attempt.head_bytes == len(head)


@pytest.mark.parametrize(
    ("rest", "marker", "needs_login"),
    [
        (b"Content-Length: 19\r\n\r\nRBAC: access denied", trace_messages.MESH_DENIED, False),
        (
            b"Transfer-Encoding: chunked\r\n\r\n5\r\nRBAC:\r\ne\r\n access denied\r\n0\r\n\r\n",
            trace_messages.MESH_DENIED,
            False,
        ),
        (b"WWW-Authenticate: Basic\r\nContent-Length: 0\r\n\r\n", "", True),
    ],
)
def test_known_pages_are_recognized(rest: bytes, marker: str, *, needs_login: bool) -> None:
    attempt = send(b"HTTP/1.1 403 Forbidden\r\n" + rest)
    assert (attempt.marker, attempt.needs_login) == (marker, needs_login)


@pytest.mark.parametrize(
    ("response", "protocol", "marker"),
    [(b"SSH-2.0-OpenSSH_9.2\r\n", "ssh", ""), (b"\x15\x03\x01\x00\x02\x02\x46", "", trace_messages.WANTS_TLS)],
)
def test_other_protocol_is_not_invalid_http(response: bytes, protocol: str, marker: str) -> None:
    attempt = send(response)
    assert (attempt.stage, attempt.error, attempt.received) == ("response", trace_messages.NOT_HTTP, len(response))
    assert (attempt.protocol, attempt.marker) == (protocol, marker)


@pytest.mark.parametrize(
    ("response", "status"),
    [(b"HTTP/1.1 407 Login\r\nContent-Length: 9\r\n\r\n", 407), (b"SSH-2.0-a\r\n", 0), (OK + b"no colon\r\n\r\n", 0)],
)
def test_tunnel_fails_without_valid_consent(response: bytes, status: int) -> None:
    attempt = send(response, scheme="https", is_proxied=True)
    assert (attempt.stage, attempt.error, attempt.status) == ("tunnel", f"status {status}", status)


def test_tunnel_continues_with_tls() -> None:
    assert send(OK + b"\r\n", stays=False, scheme="https", host="shop", is_proxied=True).stage == "tls"


def test_idle_connection_carries_second_request() -> None:
    def serve(connection: socket.socket) -> None:
        while responders.read_head(connection):
            connection.sendall(CHUNKED + b"5\r\nhello\r\n0\r\n\r\n")

    with responders.tcp(serve) as port:
        attempt = request_exchange.send(create_request(port, idle_s=0.01))
    assert (attempt.ok, attempt.stage) == (True, "idle")
