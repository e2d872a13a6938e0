"""Test that paused downloads stall nothing else, and arrive whole."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from datapath.mesh import Mesh, wait_for
from datapath.sockets import Server, describe, receive
from datapath.tcp_scripts import NOISE

REQUEST = b"GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n"
BODY = NOISE[:2_000_000]


def read_head(connection):
    head = b""
    while not head.endswith(b"\r\n\r\n"):
        byte = connection.recv(1)
        assert byte, f"the connection ended after {head}"
        head += byte
    return head


def start_download(server, port, body):
    """Return the client's and the server's end, with the response's head already read."""
    client = server.connect(port)
    client.sendall(REQUEST)
    serving = server.accept()
    read_head(serving)
    serving.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(body))
    assert read_head(client).startswith(b"HTTP/1.1 200")
    return client, serving


def send_and_close(connection, body):
    with connection:
        connection.sendall(body)


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_300_paused_downloads_stall_nothing_and_arrive_whole(mesh, protocol):
    with Server() as server, ThreadPoolExecutor(300) as pool:
        name = f"files-{protocol}"
        port = mesh.expose(name, protocol, eks=server.port)
        downloads = [start_download(server, port, BODY) for _ in range(300)]
        for _, serving in downloads:
            pool.submit(send_and_close, serving, BODY)
        wait_for(lambda: mesh.count(name)["received_bytes"] > 300 * 200_000, "full buffers")
        client, serving = start_download(server, port, b"small")
        send_and_close(serving, b"small")
        assert receive(client) == describe(b"small")
        assert {receive(client, len(BODY)) for client, _ in downloads} == {describe(BODY, "open")}


def test_proxy_refuses_connections_before_memory_runs_out(tmp_path):
    with Mesh(tmp_path, memory_bytes=48 << 20) as mesh, Server() as server, ThreadPoolExecutor(300) as pool:
        port = mesh.expose("files", "tcp", eks=server.port)
        downloads = [start_download(server, port, BODY) for _ in range(150)]
        for _, serving in downloads:
            pool.submit(send_and_close, serving, BODY)

        def is_refusing():
            with suppress(ConnectionResetError):  # a refusal can arrive before connect() returns
                server.connect(port).close()
            return mesh.caller.read()["reached_limits"] == ["memory"]

        wait_for(is_refusing, "refusals")
        assert {receive(client, len(BODY)) for client, _ in downloads} == {describe(BODY, "open")}
