"""Test parsing valid and invalid HTTP/1.1 responses."""

from __future__ import annotations

import socket
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.mechanisms import http_client
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.http_messages import Body, HttpResponse, build_request
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import ITEMS_PER_TURN, WAIT_FOR_KEY, Wait
from probes import responders
from probes.authority import Authority, server_context
from probes.once import observe, patience_s

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.mark.parametrize(
    ("answer", "stays"),
    [
        pytest.param(OK + b"Content-Length: 5\r\n\r\nhello", True, id="a length"),
        pytest.param(OK + b"content-length:5 \r\n\r\nhello", True, id="a length, written otherwise"),
        pytest.param(b"HTTP/1.0 200\r\nContent-Length: 5\r\n\r\nhello", True, id="no reason phrase"),
        pytest.param(CHUNKED + b"2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", True, id="chunks"),
        pytest.param(CHUNKED + b"5;a=b\r\nhello\r\n000\r\nX: y\r\n\r\n", True, id="chunks with extension and trailer"),
        pytest.param(b"HTTP/1.1 200 OK\nA: b\n c\nContent-Length: 5\n\nhello", True, id="line feeds, a folded line"),
        pytest.param(OK + b"\r\nhello", False, id="until the connection ends"),
        pytest.param(b"HTTP/1.1 200 OK\r\n\r\nhello", False, id="no header at all"),
        pytest.param(
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
            + OK
            + b"Content-Length: 5\r\n\r\nhello",
            True,
            id="interim answers before",
        ),
    ],
)
@pytest.mark.parametrize("byte_by_byte", [False, True])
def test_body_is_read_with_any_framing(answer: bytes, byte_by_byte: bool, stays: bool) -> None:  # noqa: FBT001
    def serve(connection: socket.socket) -> None:
        responders.read_head(connection)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for part in [bytes([byte]) for byte in answer] if byte_by_byte else [answer]:
            connection.sendall(part)
        if stays:
            responders.stay(connection)

    with responders.tcp(serve) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/", contains="hello"))
    assert sample.ok, sample


def test_body_can_arrive_after_header() -> None:
    body = Body(limit=100, keep=100)
    assert list(_exchange([OK + b"\r\n", b"hello"], body)) == []
    assert body.kept == b"hello"


@pytest.mark.parametrize(
    ("method", "answer"),
    [
        pytest.param("HEAD", OK + b"Content-Length: 1000\r\n\r\n", id="HEAD"),
        pytest.param("GET", b"HTTP/1.1 204 No Content\r\n\r\n", id="204"),
        pytest.param("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n", id="304"),
    ],
)
def test_some_responses_have_no_body(method: str, answer: bytes) -> None:
    with responders.tcp(responders.http(answer)) as port:
        target = HttpTarget(f"http://127.0.0.1:{port}/", method=method, statuses=(200, 204, 304))
        sample = observe(target)
    assert sample.ok, sample


@pytest.mark.parametrize(
    "answer",
    [
        pytest.param(b"SSH-2.0-OpenSSH_9.2\r\n", id="another protocol"),
        pytest.param(b"\x00\x00\x12\x04\x00\x00\x00\x00\x00", id="HTTP/2"),
        pytest.param(b"HTTP/2.0 200 OK\r\n\r\n", id="another version"),
        pytest.param(b"HTTP/1.1 6000 OK\r\n\r\n", id="no status"),
        pytest.param(OK + b"no colon\r\n\r\n", id="a field without a colon"),
        pytest.param(OK + b"a: " + b"b" * 310_000 + b"\r\n\r\n", id="a header that is too large"),
        pytest.param(OK + b"a: b\r\n" * 60_000, id="a header without an end"),
        pytest.param(b"HTTP/1.1 100 Continue\r\n\r\n" * 101, id="too many interim responses"),
        pytest.param(OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab", id="different lengths"),
        pytest.param(OK + b"Content-Length: -1\r\n\r\n", id="a length below nothing"),
        pytest.param(OK + b"Content-Length: 0x5\r\n\r\nhello", id="a length in hexadecimal"),
        pytest.param(CHUNKED + b"zz\r\n", id="invalid chunk's size"),
        pytest.param(CHUNKED + b"-1\r\n", id="a chunk's size below nothing"),
        pytest.param(CHUNKED + b"\r\n", id="a chunk without size"),
        pytest.param(CHUNKED + b"2\r\nhello\r\n0\r\n\r\n", id="a chunk longer than its size"),
    ],
)
def test_invalid_http_is_reported_immediately(answer: bytes) -> None:
    with responders.tcp(responders.http(answer)) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/"), timeout_s=3.0)
    assert sample.reason == "http_garbage", sample
    assert sample.detail.startswith("invalid HTTP/1.1 response: ")
    assert set(sample.phases) == {"connect", "write", "processing"}


def _endless(begin: bytes, part: bytes) -> Callable[[socket.socket], None]:
    def serve(connection: socket.socket) -> None:
        responders.read_head(connection)
        connection.sendall(begin)
        while True:
            connection.sendall(part)

    return serve


@pytest.mark.parametrize(
    "serve",
    [
        pytest.param(_endless(OK + b"\r\n", b"x" * 65536), id="until the connection ends, which it does not"),
        pytest.param(_endless(CHUNKED, b"10000\r\n" + b"x" * 65536 + b"\r\n"), id="chunks without a last one"),
        pytest.param(responders.http(OK + b"Content-Length: 99999999999\r\n\r\n"), id="a huge length"),
        pytest.param(responders.http(CHUNKED + b"fffffffffff\r\n"), id="a huge chunk"),
        pytest.param(responders.http(OK + b"Content-Length: 1048577\r\n\r\n"), id="one more than the limit"),
    ],
)
def test_endless_body_exceeds_limit(serve: Callable[[socket.socket], None]) -> None:
    with responders.tcp(serve) as port:
        sample = observe(HttpTarget(f"http://127.0.0.1:{port}/"))
    assert sample.reason == "http_too_large", sample


def _dribble(connection: socket.socket) -> None:
    responders.read_head(connection)
    connection.sendall(OK + b"Content-Length: 1000\r\n\r\nx")
    responders.stay(connection)


def _close_within(connection: socket.socket) -> None:
    responders.read_head(connection)
    connection.sendall(OK + b"Content-Length: 1000\r\n\r\nx")


def _reset_first(connection: socket.socket) -> None:
    responders.read_head(connection)
    responders.reset(connection)


@pytest.mark.parametrize(
    ("serve", "reason", "phases"),
    [
        pytest.param(responders.stay, "timeout_processing", {"connect", "write"}, id="accepts and stays silent"),
        pytest.param(_dribble, "timeout_transfer", {"connect", "write", "processing"}, id="stops within the body"),
        pytest.param(responders.read_head, "closed", {"connect", "write"}, id="closes before the answer"),
        pytest.param(_close_within, "closed", {"connect", "write", "processing"}, id="closes within the answer"),
        pytest.param(_reset_first, "reset", {"connect", "write"}, id="resets before the answer"),
    ],
)
@pytest.mark.parametrize("secure", [False, True], ids=["plain", "tls"])
def test_faults_have_reasons_and_reached_phases(
    serve: Callable[[socket.socket], None], reason: str, phases: set[str], secure: bool, tmp_path: Path  # noqa: FBT001
) -> None:  # fmt: skip
    ca = Authority()
    responder = responders.tls(server_context(ca.leaf(), tmp_path), serve) if secure else responders.tcp(serve)
    with responder as port:
        target = HttpTarget(f"{'https' if secure else 'http'}://127.0.0.1:{port}/", roots=ca.root)
        sample = observe(target, timeout_s=patience_s(reason))
    assert (sample.reason, set(sample.phases)) == (reason, phases | ({"tls"} if secure else set())), sample
    assert sample.rtt_s is not None
    assert sample.rtt_s > 0


def test_unread_request_times_out() -> None:
    server = socket.create_server(("127.0.0.1", 0))
    with server:
        port = server.getsockname()[1]  # the kernel accepts the connection, but no program reads
        target = HttpTarget(f"http://127.0.0.1:{port}/", method="POST", body="x" * (32 << 20))
        sample = observe(target, timeout_s=1.0)
    assert (sample.reason, set(sample.phases)) == ("timeout_write", {"connect"})


class _Script:
    """A stream that returns the given parts and then ends."""

    def __init__(self, parts: list[bytes]) -> None:
        self._parts = iter(parts)

    def send(self, _data: bytes) -> Generator[Wait, Any, None]:
        return
        yield

    def receive(self) -> Generator[Wait, Any, bytes]:
        return next(self._parts, b"")
        yield

    def end_sending(self) -> Generator[Wait, Any, None]:
        yield from ()

    def close(self) -> None:
        pass


def _exchange(parts: list[bytes], body: Body) -> Generator[Wait, Any, HttpResponse]:
    return http_client.exchange_http1(_Script(parts), Sample(), build_request("GET", "http://a/", (), ""), body)


PIECES = st.sampled_from(
    [OK, CHUNKED, b"\r\n", b"\r\n\r\n", b"HTTP/1.1 ", b"Content-Length: 3\r\n", b"0\r\n", b"3\r\n", b"abc", b"\n", b":"]
)


@given(st.lists(PIECES | st.binary(min_size=1, max_size=20), min_size=1, max_size=12))
def test_any_bytes_cause_response_or_reason(parts: list[bytes]) -> None:
    steps = _exchange(parts, Body(1000, 10))
    ended = ""
    try:
        next(steps)
    except StopIteration as end:
        ended = "answered" if 200 <= end.value.status <= 999 else "answered without a status"
    except ProbeFailed as failure:
        ended = failure.reason
    assert ended in {"answered", "closed", "http_garbage", "http_too_large"}


def test_many_chunks_do_not_block_other_probes() -> None:
    waits = list(_exchange([CHUNKED + b"1\r\nx\r\n" * 10_000 + b"0\r\n\r\n"], Body(1 << 20, 0)))
    assert {where for where, *_ in waits} == {WAIT_FOR_KEY}
    assert len(waits) >= 10_000 // ITEMS_PER_TURN
