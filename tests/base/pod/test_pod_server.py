"""Test the HTTP server of programs in pods."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from threading import Thread

import pytest

from linux_only import needs_linux
from meshkit.base.pod import pod_server
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import create_json_page, create_server


@pytest.fixture
def port() -> Iterator[int]:
    serving = create_server("127.0.0.1", 0, {"/hello": lambda query: create_json_page({"query": dict(query)})})
    thread = Thread(target=serving.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    yield serving.server_address[1]
    serving.shutdown()
    serving.server_close()
    thread.join()


def _ask(port: int, request: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", port), timeout=10) as client:
        client.sendall(request)
        return b"".join(iter(lambda: client.recv(65536), b""))


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        pytest.param(b"GET /hello?a=1 HTTP/1.1\r\n\r\n", b"200", id="as meant"),
        pytest.param(b"GET /other HTTP/1.1\r\n\r\n", b"404", id="another path"),
        pytest.param(b"POST /hello HTTP/1.1\r\nContent-Length: 3\r\n\r\nabc", b"501", id="another method"),
        pytest.param(b"DELETE /hello HTTP/1.1\r\n\r\n", b"501", id="deleting"),
        pytest.param(b"GET /hello" + b"a" * 70000 + b" HTTP/1.1\r\n\r\n", b"414", id="an endless path"),
        pytest.param(b"GET /hello HTTP/1.1\r\n" + b"a: b\r\n" * 200 + b"\r\n", b"431", id="endless headers"),
        pytest.param(b"\x16\x03\x01\x02\x00\x01\r\n", b"400", id="TLS"),
    ],
)
def test_server_returns_status(port: int, request_: bytes, status: bytes) -> None:
    assert status in _ask(port, request_).split(b"\r\n")[0] + _ask(port, request_)[:300]


@pytest.mark.parametrize(
    ("version", "body"), [(b"1.1", b'e\r\n{"query": {}}\n\r\n0\r\n\r\n'), (b"1.0", b'{"query": {}}\n')]
)
def test_page_is_chunked_if_client_supports_it(port: int, version: bytes, body: bytes) -> None:
    head, _, found = _ask(port, b"GET /hello HTTP/%b\r\n\r\n" % version).partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/%b 200" % version)
    assert found == body


def test_silent_client_is_disconnected(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_server.RequestHandler, "timeout", 0.1)
    assert _ask(port, b"GET /hello") == b""


def test_slow_request_is_disconnected(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_server.RequestHandler, "timeout", 60)
    monkeypatch.setattr(pod_server, "MAX_REQUEST_S", 0.1)
    assert _ask(port, b"GET /hello") == b""


def test_connections_are_limited(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_server, "MAX_CONNECTIONS", 1)
    for _ in range(2):
        assert b"200" in _ask(port, b"GET /hello HTTP/1.1\r\n\r\n")
    with socket.create_connection(("127.0.0.1", port), timeout=10):
        assert _ask(port, b"") == b""


@needs_linux("127.0.0.2")
@pytest.mark.parametrize(("source", "status"), [("127.0.0.1", 200), ("127.0.0.2", 404)])
def test_local_page_is_hidden_from_other_addresses(source: str, status: int) -> None:
    with create_server("127.0.0.1", 0, {}) as serving:
        serving.local_pages = {"/status": lambda _: create_json_page({})}
        with closing(HTTPConnection(*serving.server_address, source_address=(source, 0))) as client:
            client.request("GET", "/status")
            serving.handle_request()
            with client.getresponse() as response:
                assert response.status == status


def test_port_in_use_raises_error(port: int) -> None:
    with pytest.raises(ProgramError, match=f"can't listen on port {port}"):
        create_server("127.0.0.1", port, {})
