"""Test the HTTP client of pods against slow and damaged servers on loopback, and its reuse of connections."""

import re
import socket
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

import meshkit
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.timed_http import TimedResponse
from meshkit.lab.lab_processes import wait_until
from probes import responders
from probes.pod import tls

OK = b"HTTP/1.1 200 OK\r\n"
WHOLE = OK + b"Content-Length: 3\r\n\r\nabc"
OWN_CONNECTIONS = {
    "base/pod/timed_http.py",
    "diagnosis/connectivity/pod/download_program.py",  # it hashes a download in blocks, and reports what has arrived
    "services/expose/pod/direct_tests.py",  # it needs the sockets, to test tunnels and greetings
}


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize(
    "start",
    [
        pytest.param(b"X-Slow: ", id="headers"),
        pytest.param(b"Content-Length: 500\r\n\r\n", id="kept connection"),
        pytest.param(b"Connection: close\r\nContent-Length: 500\r\n\r\n", id="Connection: close"),
        pytest.param(b"\r\n", id="no length"),
        pytest.param(b"Transfer-Encoding: chunked\r\n\r\nfff\r\n", id="chunks"),
    ],
)
def test_request_ends_before_slow_response(tmp_path, scheme, start):
    finished = threading.Event()

    def serve(connection):
        connection.recv(4096)
        connection.sendall(OK + start)
        for _ in range(499):
            connection.sendall(b"a")
            time.sleep(0.02)
        finished.set()

    context = tls.server_context(tmp_path, tls.issue("server"))
    server = responders.tls(context, serve) if scheme == "https" else responders.tcp(serve)
    with server as port, pytest.raises(ProgramError, match=r"timed out$"):
        pod_http.request(
            f"{scheme}://127.0.0.1:{port}", trust=pod_http.trust_ca_text(tls.ca(), "server"), timeout_s=0.2
        )
    assert not finished.is_set()


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (OK + b"Content-Length: 100\r\n\r\nabc", "the response is incomplete"),
        (OK + b"Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n", "the response is incomplete"),
        (OK + b"\r\n" + b"a" * 11, "the response is larger than 10 bytes"),
        (b"private\r\n", "BadStatusLine"),
    ],
)
def test_damaged_response_is_an_error_without_secrets(response, reason):
    def serve(connection):
        connection.recv(4096)
        connection.sendall(response)

    with responders.tcp(serve) as port, pytest.raises(ProgramError) as failed:
        pod_http.request(f"http://user:private@127.0.0.1:{port}/page?private", limit=10)
    assert str(failed.value) == f"GET http://127.0.0.1:{port}/page: {reason}"


def test_connection_is_kept_until_an_error():
    accepted = []

    def serve(connection):
        accepted.append(connection)
        while connection.recv(4096).startswith(b"GET / "):
            connection.sendall(WHOLE)

    with responders.tcp(serve) as port, closing(pod_http.Connection(f"http://127.0.0.1:{port}")) as connection:
        assert [connection.request("/").body for _ in range(3)] == [b"abc"] * 3
        with pytest.raises(ProgramError):
            connection.request("/end")
        assert (connection.request("/").body, len(accepted)) == (b"abc", 2)


def test_late_reader_gets_response_that_has_arrived():
    near, far = socket.socketpair()
    with near, far, TimedResponse(near, deadline=0.0) as response:
        far.sendall(WHOLE)
        response.begin()
        assert response.read() == b"abc"


def test_programs_have_no_other_http_client():
    root = Path(meshkit.__file__).parent
    sources = {path.relative_to(root).as_posix(): path.read_bytes() for path in root.glob("**/pod/**/*.py")}
    assert {name for name, text in sources.items() if re.search(rb"urlopen|HTTPS?Connection", text)} == OWN_CONNECTIONS


class Handler(BaseHTTPRequestHandler):
    """Records the connection of each request."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.connections.append(self.connection)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.fixture
def server(monkeypatch):
    monkeypatch.setattr(pod_http, "_idle", idle := [])
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as made:
        made.connections = []
        threading.Thread(target=made.serve_forever, args=[0.01]).start()
        yield made
        for each in idle:
            each.connection.close()
        made.shutdown()


def take(server, ca="ca"):
    return pod_http.take_connection(ca, lambda: pod_http.Connection(f"http://127.0.0.1:{server.server_port}"))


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
    later = pod_http.monotonic() + pod_http.MAX_KEPT_S
    monkeypatch.setattr(pod_http, "monotonic", lambda: later)
    assert send(server) is not first
    assert not first.is_idle()


def test_number_of_idle_connections_is_limited(server):
    sent = [send(server, number) for number in range(pod_http.MAX_IDLE + 1)]
    assert [each.is_idle() for each in sent] == [False] + [True] * pod_http.MAX_IDLE
