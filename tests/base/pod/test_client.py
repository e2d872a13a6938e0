"""Test the HTTP client of pods against slow and damaged servers on loopback."""

import re
import socket
import threading
import time
from contextlib import closing
from pathlib import Path

import pytest

import meshkit
from meshkit.base.pod import client
from meshkit.base.pod.errors import ProgramError
from meshkit.base.pod.transport import TimedResponse
from probes import responders
from probes.pod import tls

OK = b"HTTP/1.1 200 OK\r\n"
WHOLE = OK + b"Content-Length: 3\r\n\r\nabc"
OWN_CONNECTIONS = {
    "base/pod/transport.py",
    "diagnosis/connectivity/pod/program.py",  # it hashes a download in blocks, and reports how much has arrived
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
        client.request(f"{scheme}://127.0.0.1:{port}", trust=client.trust_ca_text(tls.ca(), "server"), timeout_s=0.2)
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
        client.request(f"http://user:private@127.0.0.1:{port}/page?private", limit=10)
    assert str(failed.value) == f"GET http://127.0.0.1:{port}/page: {reason}"


def test_connection_is_kept_until_an_error():
    accepted = []

    def serve(connection):
        accepted.append(connection)
        while connection.recv(4096).startswith(b"GET / "):
            connection.sendall(WHOLE)

    with responders.tcp(serve) as port, closing(client.Connection(f"http://127.0.0.1:{port}")) as connection:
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
