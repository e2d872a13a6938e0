"""Test what happens to HTTP requests for which the relay has no lane."""

import time
from contextlib import closing, suppress

import pytest
from datapath import records
from datapath.http2_wire import OK, Http2Server, Session, head, open_session
from datapath.http_cases import CHUNKED, MEGABYTE
from datapath.http_differences import UPGRADE
from datapath.http_wire import Peer, Server, build, chunk, connect, find_error, request, response, summarize
from datapath.lane_gate import LaneGate
from datapath.mesh import CALLER, NAMESPACE, Mesh, wait_for
from h2.errors import ErrorCodes

from meshkit.base.model.exposure import Place
from meshkit.lab import toolchain
from meshkit.services.expose.pod.envoy_cancellations import STALE_S
from meshkit.services.expose.pod.envoy_routes import OVERFLOW_BODY_BYTES
from meshkit.services.expose.pod.proxy_names import ERROR_HEADER
from meshkit.services.expose.pod.relay.flows import FIRST_WINDOW

NO_LANE = "source relay_unreachable"
NEIGHBOR = Place("eks", NAMESPACE)
GRPC = ("content-type", "application/grpc")
REQUESTS = {
    "get": request(),
    "head": request("HEAD /"),
    "length": request("PUT /", body=MEGABYTE * 20),
    "chunks": request("PUT /", CHUNKED) + chunk(MEGABYTE * 20),
    "expect": request("PUT /", "Expect: 100-continue", "Content-Length: 3"),
    "websocket": request("GET /", UPGRADE, "Upgrade: websocket"),
    "tunnel": request("GET /", UPGRADE, "Upgrade: tcp"),
    "connect": build("CONNECT db:5432 HTTP/1.1", "Host: db:5432"),
    "headers": request("GET /", f"X-A: {'a' * 500_000}"),
    "method": request("MY_OWN /"),
}


@pytest.fixture(scope="module", params=[toolchain.proxy_envoy, pytest.param(toolchain.envoy, marks=pytest.mark.long)])
def mesh(request, tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(toolchain, "proxy_envoy", request.param)
        with Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke")) as made:
            yield made


@pytest.fixture(scope="module")
def gate(mesh):
    with records.insert_link(mesh, LaneGate) as made:
        yield made


def answer(peer):
    received = peer.read()
    with suppress(ConnectionError):
        peer.send(response())
    return received


def answer_stream(session, number):
    """Answer at once, except to /open. Return the path."""
    path = dict(session.streams[number].blocks[0])[":path"]
    session.send(number, OK, ends=path != "/open")
    return path


@pytest.fixture
def server():
    with closing(Server()) as made:
        made.script = answer
        yield made


@pytest.fixture
def http2_server():
    with closing(Http2Server()) as made:
        made.script = answer_stream
        yield made


def send(port, sent):
    with closing(Peer(records.connect(port))) as peer:
        with suppress(ConnectionError):
            peer.send(sent)
        return peer.read(sent[:20].split()[0].decode())


def describe_record(mesh, name, count):
    return {(each.outcome, each.stage, each.reason) for each in records.wait_for_requests(mesh, name, count)}


FAILED_BETWEEN = {("failed", "between", "the proxy can't connect to the serving proxy")}


def test_http1_requests_get_503_with_the_reason(mesh, gate, server):
    port = mesh.expose("one", "http", eks=server.port)

    with gate.close_lanes(refuses=True):
        errors = {name: find_error(send(port, sent)) for name, sent in REQUESTS.items()}

    assert errors == dict.fromkeys(REQUESTS, f"503 {NO_LANE}")
    assert describe_record(mesh, "one", len(REQUESTS)) == FAILED_BETWEEN
    assert send(port, request("GET /later"))["body"] == b"ok"
    assert [each["line"] for each in server.take_results()] == ["GET /later HTTP/1.1"]


@pytest.mark.parametrize("protocol", ["http2", "grpc"])
def test_http2_requests_get_503_or_unavailable_with_the_reason(mesh, gate, http2_server, protocol):
    headers = [GRPC] if protocol == "grpc" else []
    statuses = ("200", "14") if protocol == "grpc" else ("503", None)
    port = mesh.expose(protocol, protocol, eks=http2_server.port)

    with closing(Peer(records.connect(port))) as peer:
        session = Session(peer, is_client=True)
        with gate.close_lanes(refuses=True):
            numbers = [session.start(head("POST", "/", *headers), ends=ends) for ends in [True, False] * 10]
            found = [dict(session.finish(number)["blocks"][0]) for number in numbers]
        assert describe_record(mesh, protocol, len(numbers)) == FAILED_BETWEEN
        assert session.finish(session.start(head("GET", "/later"), ends=True))["blocks"] == [list(OK)]

    assert {(each[":status"], each.get("grpc-status"), each[ERROR_HEADER]) for each in found} == {(*statuses, NO_LANE)}
    assert http2_server.take_results() == ["/later"]


def test_large_http2_upload_gets_503_with_the_reason(mesh, gate, http2_server):
    port = mesh.expose("upload", "http2", eks=http2_server.port)
    with gate.close_lanes(refuses=True), open_session(port) as session:
        number = session.start(head("PUT"))
        stream = session.streams[number]
        while not stream.end:
            session.send(number, MEGABYTE[: min(session.h2.local_flow_control_window(number), 1 << 14)], ends=False)
            session.wait(lambda: stream.end or session.h2.local_flow_control_window(number))
    assert (dict(stream.blocks[0])[ERROR_HEADER], stream.end) == (NO_LANE, "whole")


def expose_with_spare(mesh, name, protocol, **targets):
    mesh.rules["weights"][name] = {"eks": 1}
    return mesh.expose(name, protocol, {"overflow": (503,)}, **targets)


@pytest.mark.parametrize("size", [0, 1000, OVERFLOW_BODY_BYTES])
def test_http1_request_overflows_whole(mesh, gate, server, size):
    body = (MEGABYTE * 2)[:size]
    with closing(Server()) as near:
        port = expose_with_spare(mesh, f"spared-{size}", "http", eks=near.port, gke=server.port)
        with gate.close_lanes(refuses=True):
            assert send(port, request("PUT /", body=body))["body"] == b"ok"
        assert near.take_results() == []
    assert [each["body"] for each in server.take_results()] == [summarize(body)]
    (recorded,) = records.wait_for_requests(mesh, f"spared-{size}", 1)
    assert (recorded.status, recorded.serving_proxy) == (200, "proxy-gke")


def test_http2_request_overflows(mesh, gate, http2_server):
    with closing(Http2Server()) as near:
        port = expose_with_spare(mesh, "spared-http2", "http2", eks=near.port, gke=http2_server.port)
        with gate.close_lanes(refuses=True), open_session(port) as session:
            assert session.finish(session.start(head(), ends=True))["blocks"] == [list(OK)]
        assert (near.take_results(), http2_server.take_results()) == ([], ["/"])


def wait_for_open_requests(mesh, name, count):
    pattern = f"cluster.to.{mesh.get_key(name)}.eks.upstream_rq_active"
    wait_for(lambda: mesh.caller.read_stats(pattern)[pattern] == count, f"{count} open requests to {name}")


def expose_with_neighbor(mesh, name, protocol, target):
    """Return the ports in aks and in eks. Requests in eks open connections to the server that others then find."""
    port = mesh.expose(name, protocol, {"callers": (CALLER, NEIGHBOR)}, eks=target)
    return port, mesh.get_port(NEIGHBOR, name)


@pytest.mark.parametrize("size", [0, FIRST_WINDOW + 1000], ids=["small", "beyond the credit"])
def test_http1_request_never_arrives_after_its_client_has_given_up(mesh, gate, server, size):
    name = f"late-{size}"
    port, neighbor = expose_with_neighbor(mesh, name, "http", server.port)

    with gate.close_lanes(refuses=False):
        with connect(port) as peer:
            peer.send(request("PUT /abandoned", body=MEGABYTE[:size]))
            wait_for_open_requests(mesh, name, 1)
        wait_for_open_requests(mesh, name, 0)
        send(neighbor, request("GET /neighbor"))
    send(port, request("GET /later"))

    assert [each["line"].split()[1] for each in server.take_results()] == ["/neighbor", "/later"]


def test_http2_request_never_arrives_after_its_client_has_given_up(mesh, gate, http2_server):
    port, neighbor = expose_with_neighbor(mesh, "canceled", "http2", http2_server.port)

    with open_session(neighbor) as near, open_session(port) as session:
        near.start(head("GET", "/open"), ends=True)
        near.wait(lambda: near.streams[1].blocks)
        with gate.close_lanes(refuses=False):
            abandoned, patient = (session.start(head("PUT", path), ends=True) for path in ("/abandoned", "/patient"))
            wait_for_open_requests(mesh, "canceled", 2)
            session.reset(abandoned, ErrorCodes.CANCEL)
            wait_for_open_requests(mesh, "canceled", 1)
            time.sleep(STALE_S)
        assert session.finish(patient)["blocks"] == [list(OK)]

    assert http2_server.take_results() == ["/open", "/patient"]
