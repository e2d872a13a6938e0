"""Verify with real Envoys when a proxy reports that its callers' requests fail. curl tells whether they do."""

import socket
import subprocess
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from datapath.mesh import Mesh, wait_for

from meshkit.services.expose.pod.status_page import is_failing

REQUESTS = 4


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke")) as made:
        yield made


@contextmanager
def serve(status):
    """Yield the port of a server that responds with a status, or never."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(status)

    if status is None:
        with socket.create_server(("127.0.0.1", 0)) as silent:
            yield silent.getsockname()[1]
        return
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        yield server.server_port
        server.shutdown()


def call(port, timeout_s=20):
    """Return the statuses of several requests, which are 000 without a response."""
    options = ["-s", "--noproxy", "*", "-m", str(timeout_s), "-o", "/dev/null", "-w", "%{http_code} "]
    command = ["curl", *options, f"127.0.0.1:{port}/[1-{REQUESTS}]"]
    return set(subprocess.run(command, capture_output=True, text=True, check=False).stdout.split())


def wait_for_failures(mesh, name, port, timeout_s=20):
    """Call a port until the proxy reports it as failing. Return the outcomes and the last statuses."""
    seen = []

    def is_reported():
        statuses = call(port, timeout_s)
        seen[:] = mesh.caller.read()["outcomes"].get(mesh.get_key(name)), statuses
        return seen[0] and is_failing(seen[0])

    wait_for(is_reported, f"failures of {name}")
    return seen


@pytest.mark.parametrize("protocol", ["http", "http2"])
def test_requests_that_clients_abandon_are_failures(mesh, protocol):
    with serve(None) as target:
        port = mesh.expose(f"silent-{protocol}", protocol, eks=target)
        outcomes, statuses = wait_for_failures(mesh, f"silent-{protocol}", port, timeout_s=0.5)
    assert statuses == {"000"}
    assert outcomes["unanswered"] == outcomes["requests"]


def test_serving_proxy_shows_hanging_requests_to_gates(mesh):
    def read():
        page = mesh.server().read("/traffic")
        served = next(each for each in page["served"] if each["service"] == mesh.exposures["hanging"].name)
        return page["open_requests"][mesh.get_key("hanging")], served["abandoned"]

    with serve(None) as target:
        port = mesh.expose("hanging", "http", eks=target)
        with socket.create_connection(("127.0.0.1", port)) as caller:
            caller.sendall(b"GET / HTTP/1.1\r\nHost: hanging\r\n\r\n")
            wait_for(lambda: read() == (1, 0), "an open request")
        wait_for(lambda: read() == (0, 1), "an abandoned request")


def test_server_errors_are_failures_unless_they_overflow(mesh):
    mesh.rules["weights"]["spared"] = {"eks": 1}
    with serve(503) as failing, serve(404) as working:
        spared = mesh.expose("spared", "http", {"overflow": (503,)}, eks=failing, gke=working)
        broken = mesh.expose("broken", "http", eks=failing)
        wait_for_failures(mesh, "broken", broken)  # the agent has read the counters once
        assert call(spared) == {"404"}
        before = mesh.caller.read()["outcomes"][mesh.get_key("broken")]
        assert call(broken) == {"503"}
        wait_for(lambda: mesh.caller.read()["outcomes"][mesh.get_key("broken")] != before, "the next reading")
    assert mesh.get_key("spared") not in mesh.caller.read()["outcomes"]
