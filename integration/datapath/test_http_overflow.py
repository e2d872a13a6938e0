"""Verify that requests overflow to other datacenters only after the statuses that the user names."""

import hashlib
import json
from contextlib import ExitStack, closing, contextmanager, suppress

import pytest
from datapath import http_programs
from datapath.http2_wire import OK, Http2Server, head, open_session
from datapath.http_cases import CHUNKED, ENVOY_REQUEST_HEADERS, MEGABYTE, Exchange
from datapath.http_differences import UPGRADE
from datapath.http_wire import Server, chunk, connect, exchange, find_error, request, response, summarize
from datapath.mesh import Mesh

from meshkit.services.expose.pod.envoy_routes import ATTEMPT_HEADER, OVERFLOW_BODY_BYTES

DATACENTERS = ("eks", "gke", "doks")
OVERFLOW = {"overflow": (429, 503)}
LARGEST = (MEGABYTE * 2)[:OVERFLOW_BODY_BYTES]


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=DATACENTERS) as made:
        yield made


def expose(mesh, name, protocol, options, **targets):
    """Expose a port whose requests go to eks first. On loopback, all datacenters are equally near."""
    mesh.rules["weights"][name] = {"eks": 1}
    return mesh.expose(name, protocol, options, **targets)


@pytest.fixture(scope="module")
def servers():
    with ExitStack() as stack:
        yield {name: stack.enter_context(closing(Server())) for name in DATACENTERS}


@pytest.fixture(scope="module")
def ports(mesh, servers):
    """Return a port with the option, and one without it."""
    targets = {name: each.port for name, each in servers.items()}
    return {name: expose(mesh, name, "http", options, **targets) for name, options in (("llm", OVERFLOW), ("web", {}))}


def send(servers, port, sent, **statuses):
    """Return the response, and the requests that each datacenter has read. The status None closes the connection."""

    def create_script(name):
        def script(peer):
            received = peer.read()
            if status := statuses.get(name, 200):
                peer.send(response(f"{status} Own", body=name.encode()))
            else:
                peer.close()
            return received

        return script

    for name, server in servers.items():
        server.script = create_script(name)
    with connect(port) as peer:
        peer.send(sent)
        answer = peer.read("POST")
    return answer, {name: server.take_results() for name, server in servers.items()}


def count(requests):
    """Return the number of requests in eks, and those in the two spares in ascending order."""
    return [len(requests["eks"]), *sorted(len(requests[name]) for name in DATACENTERS[1:])]


@contextmanager
def drain(mesh, *datacenters):
    mesh.rules["drained"]["llm"] = list(datacenters)
    mesh.apply()
    mesh.wait_for_states("llm", **dict.fromkeys(datacenters, "drained"))
    try:
        yield
    finally:
        del mesh.rules["drained"]["llm"]
        mesh.apply()
        mesh.wait_for_states("llm", **dict.fromkeys(DATACENTERS, "ready"))


@pytest.mark.parametrize("status", [200, 404, 429, 500, 502, 503, 504])
def test_only_named_statuses_overflow(servers, ports, status):
    answer, requests = send(servers, ports["llm"], request("POST /", body=b"abc"), eks=status)
    is_named = status in OVERFLOW["overflow"]
    assert count(requests) == [1, 0, is_named]
    assert answer["line"] == f"HTTP/1.1 {200 if is_named else status} Own"


def test_each_datacenter_gets_a_request_once_and_the_last_response_returns(servers, ports):
    sent = request("POST /", *ENVOY_REQUEST_HEADERS, f"{ATTEMPT_HEADER}: 2", body=b"abc")
    answer, requests = send(servers, ports["llm"], sent, **dict.fromkeys(DATACENTERS, 503))
    assert count(requests) == [1, 1, 1]
    assert answer["line"] == "HTTP/1.1 503 Own"
    assert answer["body"] in (b"gke", b"doks")


@pytest.mark.parametrize(
    "sent",
    [
        request("GET /a//b?c", "X-MiXed: 1", "Referer: a b", "X-Forwarded-Proto: https"),
        request("POST /", body=LARGEST),
        request("POST /", CHUNKED) + chunk(MEGABYTE, trailers=["x-sum: 1"]),
    ],
    ids=["headers", "largest body", "chunks and trailers"],
)
def test_each_attempt_equals_a_direct_request(servers, ports, sent):
    direct, expected = send(servers, servers["doks"].port, sent)
    answer, requests = send(servers, ports["llm"], sent, eks=503, gke=429)
    assert answer == direct
    assert requests["eks"] == requests["doks"] == expected["doks"]


@pytest.mark.parametrize("is_chunked", [False, True])
def test_body_that_is_too_large_to_keep_is_not_repeated(servers, ports, is_chunked):
    body = MEGABYTE * 3 if is_chunked else LARGEST + b"a"
    sent = request("POST /", CHUNKED) + chunk(body) if is_chunked else request("POST /", body=body)
    answer, requests = send(servers, ports["llm"], sent, eks=503)
    assert (answer["body"], count(requests)) == (b"eks", [1, 0, 0])
    assert requests["eks"][0]["body"] == summarize(body)


def test_long_stream_that_is_refused_early_overflows_whole_or_gets_503(mesh, tmp_path):
    """The result depends on how much of the body has passed when the refusal arrives."""
    body = MEGABYTE * 3

    def put(port):
        with connect(port) as peer:
            with suppress(ConnectionError):
                peer.send(request("PUT /", CHUNKED) + chunk(body))
            answer = peer.read("PUT")
        return json.loads(answer["body"])["sha256"] if "200" in answer["line"] else answer["line"][9:12]

    with http_programs.run_nginx(tmp_path, "return 503;") as near, http_programs.run_node(tmp_path, "http") as far:
        port = expose(mesh, "stream", "http", OVERFLOW, eks=near, gke=far)
        assert {put(port) for _ in range(30)} <= {"503", hashlib.sha256(body).hexdigest()}


def test_request_that_a_crashed_server_may_have_run_is_not_repeated(servers, ports):
    answer, requests = send(servers, ports["llm"], request("POST /", body=b"abc"), eks=None)
    assert count(requests) == [1, 0, 0]
    assert find_error(answer).startswith("503 destination")
    assert not [each for each in answer["headers"] if "envoy" in each]


def test_upgrade_is_not_repeated(servers, ports):
    answer, requests = send(servers, ports["llm"], request("GET /", UPGRADE, "Upgrade: websocket"), eks=503)
    assert (answer["body"], count(requests)) == (b"eks", [1, 0, 0])


def test_port_without_the_option_repeats_nothing_and_adds_no_header(servers, ports):
    answer, requests = send(servers, ports["web"], request(), eks=503)
    assert (answer["body"], count(requests)) == (b"eks", [1, 0, 0])
    server = servers["eks"]
    assert exchange(server, ports["web"], Exchange()) == exchange(server, server.port, Exchange())


@pytest.mark.parametrize("drained", [("gke",), ("gke", "doks"), ("eks",)])
def test_drained_datacenters_get_no_request(mesh, servers, ports, drained):
    with drain(mesh, *drained):
        _, requests = send(servers, ports["llm"], request(), **dict.fromkeys(DATACENTERS, 503))
    assert {name: len(each) for name, each in requests.items()} == {name: name not in drained for name in DATACENTERS}


def test_http2_request_overflows(mesh):
    def create_script(headers):
        def script(session, number):
            received = session.finish(number)
            session.send(number, headers)
            return received

        return script

    with closing(Http2Server()) as busy, closing(Http2Server()) as idle:
        busy.script = create_script(((":status", "503"),))
        idle.script = create_script(OK)
        with open_session(expose(mesh, "two", "http2", OVERFLOW, eks=busy.port, gke=idle.port)) as session:
            session.send(1, head("POST"), MEGABYTE)
            assert session.finish(1)["blocks"] == [list(OK)]
        expected = [{"blocks": [sorted(head("POST"))], "body": summarize(MEGABYTE), "end": "whole"}]
        assert busy.take_results() == idle.take_results() == expected


@pytest.mark.parametrize("size", [0, 1000, 1_000_000])
def test_requests_that_nginx_limits_overflow_whole(mesh, tmp_path, size):
    """Nginx refuses a request before it has read the body."""
    body = MEGABYTE[:size]
    zone = "limit_req_zone $server_port zone=all:1m rate=1r/m;"
    limited = "location / { limit_req zone=all; dav_methods PUT; }"

    def put(port):
        with connect(port) as peer:
            with suppress(ConnectionError):
                peer.send(request("PUT /file", body=body))
            answer = peer.read_head()
            length = next(each for each in answer["headers"] if each.lower().startswith("content-length"))
            return answer["line"][9:12], peer.read_exactly(int(length.split()[1]))

    with http_programs.run_nginx(tmp_path, limited, zone) as near, http_programs.run_node(tmp_path, "http") as far:
        port = expose(mesh, f"nginx{size}", "http", OVERFLOW, eks=near, gke=far)
        first, *others = (put(port) for _ in range(40))
        assert put(near)[0] == "503"
    assert first == ("201", b"")
    assert (tmp_path / "file").read_bytes() == body
    assert [status for status, _ in others] == ["200"] * 39
    assert {json.loads(text)["sha256"] for _, text in others} == {hashlib.sha256(body).hexdigest()}
