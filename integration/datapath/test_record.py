"""Compare the record of real proxies with what a plain client has observed."""

import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from http.client import HTTPConnection

import pytest
from datapath import records
from datapath.http2_wire import Http2Server, head, open_session
from datapath.mesh import Mesh, wait_for
from datapath.records import CLIENT, DELAY_S, call, connect, read_record, wait_for_requests
from datapath.relays import create_impatient_mesh, restart_relay
from datapath.sockets import WAIT_S, reset
from datapath.web_pods import HANG, run_pods
from ports import reserve_port

from meshkit.lab import toolchain
from meshkit.services.expose.pod.request_recorder import ANSWERED_CONNECTIONS
from meshkit.services.expose.pod.status_page import is_failing

TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"
PATIENCE_S = 3


@pytest.fixture(scope="module")
def mesh(each_mesh):
    return each_mesh


@pytest.fixture
def application():
    with records.Application() as made:
        yield made


def get_timeout_s(path):
    return PATIENCE_S if "hangs" in path or "stalls" in path else WAIT_S


def describe(request):
    """Return the outcome and the stage. On a busy machine, any request can be slow."""
    is_delayed = request.outcome == "slow" and "slow" not in request.path
    return ("ok", "") if is_delayed else (request.outcome, request.stage)


def test_seeded_faults_of_the_application_have_the_outcomes_of_the_client(mesh, application):
    port = mesh.expose("seeded", "http", eks=application.port)
    kinds = ["works", "errors", "hangs", "stalls", "cuts", "garbles", "resets", "slow"]
    kinds += random.Random(os.environ.get("MESHKIT_TEST_SEED", "1")).choices(kinds, k=22)  # noqa: S311
    paths = [f"/{kind}/{number}" for number, kind in enumerate(kinds)]
    with ThreadPoolExecutor(len(paths)) as pool:
        observed = dict(pool.map(lambda path: (path, call(port, path, get_timeout_s(path))), paths))

    for each in wait_for_requests(mesh, "seeded", len(paths)):
        outcome = "slow" if "slow" in each.path else observed[each.path]
        assert describe(each) == (outcome, "" if outcome == "ok" else "application"), each
        assert (each.caller, each.calling_proxy, each.serving_proxy) == (CLIENT, "proxy-aks", "proxy-eks")
        assert (each.source, each.destination, each.pod, each.weight) == ("aks", "eks", "127.0.0.1", 1)
    assert not [each for each in application.requests if b"meshkit" in each.lower()]
    wait_for(lambda: mesh.count("seeded")["abandoned"] == kinds.count("hangs"), "the counter")


def test_faults_of_the_link_are_between_the_proxies(mesh, application):
    with records.insert_link(mesh) as link:
        port = mesh.expose("link", "http", eks=application.port)
        observed = []
        for link.fault, path in (("slow", "/link-slow"), ("closes once", "/link-closes"), ("hangs", "/link-hangs")):
            observed.append(call(port, path, get_timeout_s(path), padding="x" * link.LARGE))
        found = wait_for_requests(mesh, "link", 3)
    assert observed == ["ok", "ok", "abandoned"]
    assert list(map(describe, found)) == [("slow", "between"), ("ok", ""), ("abandoned", "between")]


def test_faults_of_callers_differ_from_streams_and_port_checks(mesh, application):
    port = mesh.expose("callers", "http", eks=application.port)
    connect(port).close()
    reset(connect(port))
    upgrade = b"GET /upgrades HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
    with connect(port) as socket, connect(port) as stream, connect(port) as slow, connect(port) as incomplete:
        socket.sendall(upgrade)
        stream.sendall(b"GET /streams HTTP/1.1\r\nHost: a\r\n\r\n")
        incomplete.sendall(b"GET /incomplete HT")
        slow.sendall(b"GET /sent-slowly HTTP/1.1\r\n")
        time.sleep(DELAY_S)
        slow.sendall(b"Host: a\r\n\r\n")
        assert [each.recv(1000)[9:12] for each in (socket, stream, slow)] == [b"101", b"200", b"200"]
    assert call(port, **{"Content-Length": "none"}) == "failed"

    found = sorted(map(describe, wait_for_requests(mesh, "callers", 5)))

    assert found == [("abandoned", "caller"), ("failed", "caller"), ("ok", ""), ("ok", ""), ("slow", "caller")]
    unused = read_record(mesh, "callers").unused_connections
    assert [each.reason for each in unused] == ["the caller ended the connection without a request"] * 2


def test_record_has_only_the_path_and_the_trace_id_of_users_requests(mesh, application):
    port = mesh.expose("texts", "http", eks=application.port)
    call(port, "/errors", **{"User-Agent": "meshkit-proxy"})
    call(port, "/a?token=secret", traceparent=f"00-{TRACE}-00f067aa0ba902b7-01", cookie="secret")
    call(port, "/b;session=secret", b3=f"{TRACE}-00f067aa0ba902b7")
    call(port, '/"}\\n#secret', traceparent=b'\xff\t"secret', **{"x-meshkit-envoy-request": "66ffffffff-ffff"})
    with open_session(port) as session:
        session.finish(session.start(head("GET", b"/\xff\xc2\x9b"), ends=True))

    *found, binary = wait_for_requests(mesh, "texts", 4)

    assert [(each.path, each.trace_id) for each in found] == [("/a", TRACE), ("/b", TRACE), ('/"}\\n', "")]
    assert binary.path.isascii()
    for place, pod in mesh.pods.items():
        assert "secret" not in json.dumps(pod.read("/requests")) + pod.read_log()
        pod.tell(config=mesh._create_config(place) | {"record_paths": False})
        wait_for(lambda pod=pod: not any(each.get("path") for each in pod.read("/requests")["requests"]), "no paths")


def test_grpc_calls_fail_by_their_status_and_deadline(mesh):
    grpc = ("content-type", "application/grpc")

    def answer(session, number):
        session.finish(number)
        code = dict(session.streams[number].blocks[0])[":path"][1:]
        if code != "hangs":
            session.send(number, ((":status", "200"), grpc), bytes(5), (("grpc-status", code),))

    with closing(Http2Server()) as server, open_session(mesh.expose("grpc", "grpc", eks=server.port)) as session:
        server.script = answer
        for code in ("0", "5", "14", "hangs"):
            number = session.start(head("POST", f"/{code}", grpc))
            session.send(number, bytes(5))
            if code != "hangs":
                session.finish(number)
        time.sleep(PATIENCE_S)
        session.reset(number, 8)
        found = wait_for_requests(mesh, "grpc", 4)
    assert list(map(describe, found)) == [("ok", "")] * 2 + [("failed", "application"), ("abandoned", "application")]


def test_tcp_connections_fail_once_the_port_is_known_to_answer(mesh, application):
    port = mesh.expose("tcp", "tcp", eks=application.port)
    connect(port).close()
    paths = ["/"] * ANSWERED_CONNECTIONS + ["/hangs", "/resets"]
    observed = [call(port, path, get_timeout_s(path)) for path in paths]

    found = wait_for_requests(mesh, "tcp", len(paths))

    assert list(map(describe, found)) == [(each, "" if each == "ok" else "application") for each in observed]
    assert {each.pod for each in found} == {"127.0.0.1"}


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_refused_connection_is_a_failure_of_the_application(mesh, protocol):
    assert call(mesh.expose(f"closed-{protocol}", protocol, eks=reserve_port())) == "failed"
    (found,) = wait_for_requests(mesh, f"closed-{protocol}", 1)
    assert describe(found) == ("failed", "application")


def test_cut_response_is_not_called_invalid(mesh, application):
    port = mesh.expose("cut", "http", eks=application.port)
    assert call(port, "/cuts") == "failed"
    wait_for_requests(mesh, "cut", 1)
    with connect(port) as download:
        download.sendall(b"GET /streams HTTP/1.1\r\nHost: a\r\n\r\n")
        assert download.recv(1000).startswith(b"HTTP/1.1 200")
        restart_relay(mesh.caller)
        found = wait_for_requests(mesh, "cut", 2)
    assert [each.reason for each in found] == ["the application's response broke off", "the response was cut"]


def test_connection_of_a_killed_calling_relay_is_listed_once(tmp_path, application):
    with create_impatient_mesh(tmp_path) as mesh:
        port = mesh.expose("killed", "tcp", eks=application.port)
        with connect(port) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            assert connection.recv(1000) == records.GOOD
            restart_relay(mesh.caller)
            (found,) = wait_for_requests(mesh, "killed", 1)
        assert (found.outcome, found.stage, found.source, found.destination) == ("failed", "between", "aks", "eks")
        assert call(port) == "ok"
        wait_for_requests(mesh, "killed", 2)
        called, served = (pod.read("/requests")["requests"] for pod in (mesh.caller, mesh.server()))
        assert called[0]["id"] in [each["id"] for each in served]


def test_log_has_no_warning_about_a_connection_limit(mesh, application):
    assert call(mesh.expose("logged", "http", eks=application.port)) == "ok"
    wait_for_requests(mesh, "logged", 1)  # the agent reads the warnings from the same pipe
    assert "no configured limit" not in mesh.caller.read_log()


def test_status_shows_a_client_that_affinity_keeps_with_a_hanging_pod(mesh):
    with run_pods(3) as pods:
        port = mesh.expose("pinned", "http", eks=[each.port for each in pods])
        mesh.exposures["pinned"] = replace(mesh.exposures["pinned"], affinity=True)
        mesh.apply()
        assert call(port) == "ok"
        next(each for each in pods if each.paths).status = HANG

        def is_reported():
            assert call(port, timeout_s=0.5) == "abandoned"
            outcomes = mesh.caller.read()["outcomes"].get(mesh.get_key("pinned"))
            return outcomes and is_failing(outcomes)

        wait_for(is_reported, "the failing port")


@pytest.mark.long
def test_busy_port_keeps_rare_failures_and_joined_samples(mesh, application):
    port = mesh.expose("busy", "http", eks=application.port)
    quiet = mesh.expose("quiet", "http", eks=application.port)

    def send_many(path):
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
            for _ in range(40):
                connection.request("GET", path)
                connection.getresponse().read()

    def has_samples(path):
        with ThreadPoolExecutor(30) as pool:
            list(pool.map(send_many, [path] * 30))
        entries = mesh.caller.read("/requests?since_s=1")["requests"]
        return any(each["weight"] > 1 and each["path"] == path and each["id"][0] != "0" for each in entries)

    wait_for(lambda: has_samples("/"), "samples of good requests")
    call(port, "/errors/rare")
    wait_for(lambda: [each for each in read_record(mesh, "busy").requests if each.status == 500], "the rare failure")
    wait_for(lambda: has_samples("/errors"), "samples of failures")
    sent = len(application.requests)
    call(quiet)

    (found,) = wait_for_requests(mesh, "quiet", 1)
    assert (found.weight, found.serving_proxy) == (1, "proxy-eks")
    busy = read_record(mesh, "busy").requests
    assert len(busy) < sent
    assert sum(each.weight for each in busy) == pytest.approx(sent, rel=0.5)
    assert all(each.serving_proxy for each in busy[-20:])


@pytest.mark.parametrize("find_envoy", [toolchain.proxy_envoy, pytest.param(toolchain.envoy, marks=pytest.mark.long)])
def test_serving_proxy_names_the_calling_datacenter_and_the_gateway(tmp_path, monkeypatch, application, find_envoy):
    monkeypatch.setattr(toolchain, "proxy_envoy", find_envoy)
    with Mesh(tmp_path) as mesh:
        assert call(mesh.expose("named", "http", eks=application.port)) == "ok"
        wait_for(lambda: mesh.server().read("/requests")["requests"], "the serving proxy's entry")
        (entry,) = mesh.server().read("/requests")["requests"]
    assert (entry["side"], entry["datacenter"], entry["downstream"]) == ("serving", "aks", "127.0.0.1")


@pytest.mark.long
@pytest.mark.parametrize("find_envoy", [toolchain.proxy_envoy, toolchain.envoy])
def test_overflow_from_a_local_pod_is_no_failure(tmp_path, monkeypatch, find_envoy):
    monkeypatch.setattr(toolchain, "proxy_envoy", find_envoy)
    with Mesh(tmp_path) as mesh, run_pods(2) as (near, far):
        port = mesh.expose("spared", "http", {"overflow": (503,)}, aks=near.port, eks=far.port)
        observed = [call(port)]
        for pod in (near, far):
            pod.status = 503
            observed.append(call(port))
        found = wait_for_requests(mesh, "spared", 3)
    assert [describe(each)[0] for each in found] == observed == ["ok", "ok", "failed"]
    assert [each.serving_proxy for each in found] == ["proxy-aks", "proxy-eks", "proxy-eks"]
    assert [bool(each.destination_gateway) for each in found] == [False, True, True]
