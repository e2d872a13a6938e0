"""Test the reuse of connections with a server that keeps them open."""

import socket
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from meshkit.base.pod import client, kept_connections
from meshkit.lab.waiting import wait_until


class Handler(BaseHTTPRequestHandler):
    """Records the connection of each request."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.connections.append(self.connection)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(kept_connections, "_idle", idle := [])
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        made.connections = []
        threading.Thread(target=made.serve_forever, args=[0.01]).start()
        yield made
        for each in idle:
            each.connection.close()
        made.shutdown()


def take(server, ca="ca"):
    return kept_connections.take(ca, lambda: client.Connection(f"http://127.0.0.1:{server.server_port}"))


def send(server, ca="ca"):
    kept = take(server, ca)
    assert kept.connection.request("/").status == 200
    kept.give_back()
    return kept.connection


def test_connection_serves_only_its_server_and_one_thread(server):
    first = send(server)
    assert send(server) is first
    assert send(server, "other ca") is not first
    held = take(server)
    assert send(server) is not held.connection
    held.give_back()
    assert len(set(server.connections)) == 3


def test_closed_connection_is_replaced(server):
    first = send(server)
    server.connections[0].shutdown(socket.SHUT_RDWR)
    wait_until(lambda: not first.is_idle(), 60, "the end of the connection")
    assert send(server) is not first


def test_old_connection_is_replaced(server, monkeypatch):
    first = send(server)
    later = kept_connections.monotonic() + kept_connections.MAX_AGE_S
    monkeypatch.setattr(kept_connections, "monotonic", lambda: later)
    assert send(server) is not first
    assert not first.is_idle()


def test_number_of_idle_connections_is_limited(server):
    sent = [send(server, number) for number in range(kept_connections.MAX_IDLE + 1)]
    assert [each.is_idle() for each in sent] == [False] + [True] * kept_connections.MAX_IDLE
