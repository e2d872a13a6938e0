"""Test the requests without a token against real Consul servers on loopback, with and without each hole.

Rights of the anonymous token and a missing management token are real holes. The lab's Consul lacks CVE-2026-105765, so
a proxy in front of it has that version's cache of certificates.
"""

import json
import ssl
import threading
import uuid
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import get_args

import pytest
from datapath.access.servers import TOKEN, Consul, wait_for

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import AnonymousRequest
from meshkit.clusters.backends.consul_client import ConsulClient

pytestmark = pytest.mark.lab  # for its Consul

REQUESTS = get_args(AnonymousRequest)
ANONYMOUS = "/v1/acl/token/00000000-0000-0000-0000-000000000002"
LEAF = "/v1/agent/connect/ca/leaf/"
READ_CATALOG = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'


@pytest.fixture(scope="module")
def consul(tmp_path_factory):
    with Consul(tmp_path_factory.mktemp("anonymous") / "server", "aks") as server:
        server.wait_for_ca()
        yield server


def connect(consul, port=0, token=TOKEN):
    return closing(ConsulClient("aks", port or consul.ports["https"], token, str(consul.ca_file)))


def find_accepted(consul, port=0):
    with connect(consul, port) as client:
        return {each for each in REQUESTS if client.accepts_without_token(each)}


def read_data(consul):
    paths = ("/v1/acl/tokens", "/v1/catalog/nodes", "/v1/config/service-intentions")
    return [sorted(each["CreateIndex"] for each in consul.request("GET", path)) for path in paths]


@contextmanager
def grant_anonymous(consul, rules):
    """Give rights to requests without a token."""
    policy = consul.request("PUT", "/v1/acl/policy", {"Name": "anonymous", "Rules": rules})
    consul.request("PUT", ANONYMOUS, {"Policies": [{"Name": "anonymous"}]})
    try:
        yield
    finally:
        consul.request("PUT", ANONYMOUS, {"Policies": []})
        consul.request("DELETE", f"/v1/acl/policy/{policy['ID']}")


@contextmanager
def serve(consul, respond):
    """Yield the port of a stand-in with the server's certificate. ``respond`` answers each request."""

    class Handler(BaseHTTPRequestHandler):
        do_GET = do_PUT = do_DELETE = respond  # noqa: N815 - the library's names

        def log_message(self, *_):
            """Keep the test's output short."""

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(consul.folder / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


def forward(consul, request):
    body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
    trust = ssl.create_default_context(cafile=consul.ca_file)
    with closing(HTTPSConnection(consul.address, timeout=30, context=trust)) as connection:
        connection.request(request.command, request.path, body, dict(request.headers))
        response = connection.getresponse()
        return response.status, response.read()


def send(request, status, body):
    request.send_response(status)
    request.send_header("Content-Length", str(len(body)))
    request.end_headers()
    request.wfile.write(body)


def test_server_without_holes_refuses_everything_each_time(consul):
    assert [find_accepted(consul) for _ in range(3)] == [set()] * 3


@pytest.mark.parametrize(
    ("rules", "accepted"),
    [
        (READ_CATALOG, set()),
        ('acl = "read"', {"tokens"}),
        ('acl = "write"', {"tokens", "snapshot"}),
        ('node_prefix "" { policy = "write" }', {"catalog write"}),
        ('service_prefix "" { policy = "read" intentions = "write" }', {"intention write"}),
    ],
)
def test_rights_of_anonymous_token_are_found_without_changes(consul, rules, accepted):
    consul.write_intention("web", "db", "deny")
    wait_for(lambda: consul.request("GET", "/v1/catalog/nodes"), "the server's node")
    before = read_data(consul)
    with grant_anonymous(consul, rules):
        assert find_accepted(consul) == accepted
    assert read_data(consul) == before
    assert find_accepted(consul) == set()


def test_cache_that_ignores_tokens_is_found(consul):
    cache = {}

    def respond(request):
        status, body = cache.get(request.path) or forward(consul, request)
        if request.path.startswith(LEAF) and status == 200:
            cache[request.path] = status, body
        send(request, status, body)

    with serve(consul, respond) as port:
        trust = ssl.create_default_context(cafile=consul.ca_file)
        with closing(HTTPSConnection("127.0.0.1", port, timeout=30, context=trust)) as connection:
            connection.request("GET", f"{LEAF}not-cached")
            assert connection.getresponse().status == 403
        assert find_accepted(consul, port) == {"certificate"}
        assert find_accepted(consul, port) == {"certificate"}
    assert len(cache) == 1


def test_snapshot_is_not_downloaded(consul):
    has_answer = threading.Event()

    def respond(request):
        request.send_response(200)
        request.send_header("Content-Length", str(2**30))
        request.end_headers()
        has_answer.wait(60)  # a client that reads the body times out first

    with serve(consul, respond) as port, connect(consul, port) as client:
        try:
            assert client.accepts_without_token("snapshot")
        finally:
            has_answer.set()


@pytest.mark.parametrize("status", [302, 404, 429, 500])
@pytest.mark.parametrize("name", REQUESTS)
def test_other_status_is_no_refusal_whatever_its_text(consul, status, name):
    def respond(request):
        has_token = "X-Consul-Token" in request.headers
        send(request, *(forward(consul, request) if has_token else (status, b"Permission denied")))

    with serve(consul, respond) as port, connect(consul, port) as client, pytest.raises(MeshkitError):
        client.accepts_without_token(name)


def test_open_bootstrap_is_found_and_leaves_no_token(tmp_path):
    with Consul(tmp_path / "server", "aks") as consul:
        consul.wait_for_ca()
        before = read_data(consul)[0]
        reopen_bootstrap(consul)
        with connect(consul, token=str(uuid.uuid4())) as stranger, pytest.raises(MeshkitError):
            stranger.accepts_without_token("bootstrap")

        assert find_accepted(consul) == {"bootstrap"}
        assert read_data(consul)[0] == before
        assert find_accepted(consul) == set()


def reopen_bootstrap(consul):
    """Follow Consul's procedure for a lost management token. The index is that of the first management token."""
    index = consul.request("GET", "/v1/acl/token/self")["CreateIndex"]
    (consul.folder / "data" / "acl-bootstrap-reset").write_text(json.dumps(index))
