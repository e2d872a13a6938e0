"""Test that the clients of scripts/bench-expose notice damaged responses, and that such a run meets no aim."""

import asyncio
import hashlib
import socket
import threading
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

import pytest
from bench import download_client, download_rows, download_server, downloads, pod_processes, pooled_client


@contextmanager
def serving(server):
    with server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def answering(respond):
    """Run a server that sends what a function returns for the request, and closes the connection."""

    class Handler(BaseRequestHandler):
        def handle(self):
            with suppress(ConnectionError):
                self.request.sendall(respond(self.request.recv(1 << 16)))

    return serving(ThreadingTCPServer(("127.0.0.1", 0), Handler))


@pytest.fixture
def origin():
    with serving(download_server.Server(("127.0.0.1", 0), download_server.Handler)) as address:
        yield address


def forward(origin, request):
    host, port = origin.split(":")
    with socket.create_connection((host, int(port))) as connection, connection.makefile("rb") as file:
        connection.sendall(request)
        return file.read()


def flip_bit(response):
    return response[:1000] + bytes([response[1000] ^ 1]) + response[1001:]


@pytest.mark.parametrize(
    ("damage", "errors"),
    [
        (lambda response: response, {}),
        (flip_bit, {"wrong digest": 1}),
        (lambda response: response[:-20], {"IncompleteRead": 1}),
        (lambda response: response.rpartition(b"20\r\n")[0] + b"0\r\n\r\n", {"wrong digest": 1}),
        (lambda _: b"HTTP/1.1 503 Full\r\nx-meshkit-error: source UO\r\n\r\n", {"status 503 source UO": 1}),
    ],
)
def test_download_counts_only_a_whole_response(origin, damage, errors):
    with answering(lambda request: damage(forward(origin, request))) as address:
        found = download_client.download(address, "0.1")
    assert found["errors"] == errors
    assert bool(found["bytes"]) != bool(errors)


def test_download_refuses_the_response_to_another_request(origin):
    with answering(lambda request: forward(origin, request.replace(b" HTTP/", b"0 HTTP/"))) as address:
        assert download_client.download(address, "0.1")["errors"] == {"wrong digest": 1}


def test_pooled_client_notices_a_wrong_digest():
    digest = hashlib.sha256(b"right").hexdigest()
    response = f"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 5\r\nx-sha256: {digest}\r\n\r\nwrong"
    with answering(lambda _: response.encode()) as address:
        assert asyncio.run(pooled_client.Client(f"http://{address}/").send(30)) == ("", pooled_client.WRONG_DIGEST)


@pytest.mark.parametrize(
    ("container", "stalled", "failed", "result"),
    [(299, True, 0, "met"), (300, True, 0, "missed"), (100, False, 0, "missed"), (100, True, 1, "missed")],
)
def test_memory_aim_needs_full_buffers_and_whole_downloads(container, stalled, failed, result):
    memory = {"calling_proxy": {"resident": 90, "buffers": 20, "container": container}}
    found = {"tcp": {"requests": 300, "failed": failed, "stalled": stalled, "memory_mib": memory}}
    (row,) = download_rows.DESCRIPTIONS["paused"](found)
    assert row[-1] == f"under 300 MiB: {result}"
    assert downloads.count_failures({"paused": found}) == failed


def test_negative_reserve_of_socket_is_not_four_gigabytes():
    line = "skmem:(r5000,rb131072,t0,tb87040,f{},w200,o0,bl0,d0)\n"
    assert pod_processes.count_buffers(line.format(100) + line.format(2**32 - 300)) == 2 * 5200 - 200
