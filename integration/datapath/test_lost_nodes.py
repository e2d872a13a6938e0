"""Test how the proxies avoid the pods of a lost node while Kubernetes still lists them."""

import http.client
import socket
import subprocess
from contextlib import closing

import pytest
from datapath.http_programs import run_python
from datapath.mesh import CALLER, NAMESPACE, Link, Mesh, wait_for
from datapath.sockets import WAIT_S, Balancer, Server, assert_open

from meshkit.base.model.exposure import Place


@pytest.fixture
def mesh(tmp_path):
    with Mesh(tmp_path) as made:
        yield made


@pytest.fixture
def web(tmp_path):
    with run_python(tmp_path) as port:
        yield port


@pytest.fixture
def silent():
    """Return an address that drops each SYN, because its queue of connections is full."""
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as listener,
        socket.create_connection(listener.getsockname()),
    ):
        yield listener.getsockname()


def get(port):
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().status


def wait_for_detour(mesh, *, is_active):
    def is_applied():
        page = mesh.caller.read()
        return page["detours"] == (["eks"] if is_active else []) and not page["unapplied"]

    wait_for(is_applied, "the detour")
    mesh.apply()


def test_caller_bypasses_the_service_of_a_lost_gateway(mesh, web, silent, tmp_path):
    other = Link(tmp_path / "other-gateway", mesh.server().ports["MESH_PORT"])
    mesh.callback(other.kill)
    other.start()
    server = mesh.enter_context(Server())
    tcp = mesh.expose("db", "tcp", eks=server.port)
    port = mesh.expose("web", "http", eks=web)
    before = server.open_pair(tcp)
    assert get(port) == 200

    with mesh.links["eks"].cut():
        mesh.caller.tell(gateway_pods=[silent, ("127.0.0.1", other.port)])
        wait_for_detour(mesh, is_active=True)

        assert [get(port) for _ in range(10)] == [200] * 10
        during = server.open_pair(tcp)

    mesh.caller.tell(gateway_pods=[("127.0.0.1", other.port)])
    wait_for_detour(mesh, is_active=False)
    assert_open(*before)
    assert_open(*during)
    other.kill()
    server.open_pair(tcp)
    assert get(port) == 200
    assert (mesh.count("db")["requests"], mesh.count("web")["requests"]) == (3, 12)


def test_caller_replaces_its_connections_after_a_loss_in_the_serving_cluster(mesh, web, silent):
    link = mesh.links["eks"]
    balancer = mesh.enter_context(Balancer(link.port))
    alive = ("127.0.0.1", link.port)
    link.port = balancer.port
    server = mesh.enter_context(Server())
    tcp = mesh.expose("db", "tcp", eks=server.port)
    port = mesh.expose("web", "http", eks=web)
    assert get(port) == 200

    mesh.server().tell(gateway_pods=[silent, alive])
    wait_for_detour(mesh, is_active=True)
    balancer.lose_node()
    wait_for(lambda: mesh.caller.read_stats("peer.*upstream_cx_connect_timeout").popitem()[1], "a new connection")
    mesh.apply()

    assert [get(port) for _ in range(3)] == [200] * 3
    for _ in range(3):
        server.open_pair(tcp)
    assert (mesh.count("db")["errors"], mesh.count("web")["errors"]) == (0, 0)


def test_server_skips_the_application_pod_on_a_lost_node(mesh, web, silent):
    port = mesh.expose("web", "http", eks=web)
    slices = [
        {
            "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "ports": [{"port": target}],
            "endpoints": [{"addresses": ["127.0.0.1"], "nodeName": f"node-{target}"}],
        }
        for target in (web, silent[1])
    ]
    serving = mesh.pods[Place("eks", NAMESPACE)]
    serving.tell(slices=slices)
    wait_for(lambda: 2 in serving.read_stats("app.web.*membership_total").values(), "both pods")
    wait_for(lambda: not serving.read()["unapplied"], "the routes")

    assert [get(port) for _ in range(20)] == [200] * 20
    assert 0 < sum(serving.read_stats("app.web.*upstream_cx_connect_timeout").values()) < 10
    assert mesh.pods[CALLER].read()["detours"] == []


def test_accepted_connections_have_keepalives(mesh):
    server = mesh.enter_context(Server())
    port = mesh.expose("db", "tcp", eks=server.port)
    server.open_pair(port)

    for listener in (port, mesh.server().ports["MESH_PORT"]):
        command = ["ss", "-Hton", "state", "established", f"sport = :{listener}"]
        wait_for(lambda command=command: b"timer:(keepalive" in subprocess.check_output(command), "a keepalive timer")
