"""Test what happens to new and open connections when a link is silent, and when weights change."""

import time
from collections import Counter

import pytest
from datapath.mesh import WAIT_S, Mesh, wait_for
from datapath.sockets import Server, assert_open, describe, find_ready, receive

REQUEST = b"GET / HTTP/1.1\r\nHost: web\r\n\r\n"
CUT = describe(b"", "ConnectionResetError")


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke")) as made:
        yield made


@pytest.fixture
def servers():
    with Server() as eks, Server() as gke:
        yield {"eks": eks, "gke": gke}


def expose(mesh, servers, name, protocol="tcp", **options):
    mesh.rules["weights"][name] = {"eks": 1}
    return mesh.expose(name, protocol, options, **{key: each.port for key, each in servers.items()})


def open_pair(servers, port):
    """Open a connection. Return the datacenter that gets it, and both ends."""
    client = servers["eks"].connect(port)
    (ready,) = find_ready([each.socket for each in servers.values()], WAIT_S)
    name = next(name for name, each in servers.items() if each.socket is ready)
    pair = client, servers[name].accept()
    assert_open(*pair)
    return name, pair


def find_receiver(servers, port):
    return open_pair(servers, port)[0]


def test_silent_link_ends_only_connections_that_can_and_may_move(mesh, servers):
    eks = servers["eks"]
    moving = expose(mesh, servers, "moving")
    patient = expose(mesh, servers, "patient", outage_s=WAIT_S)
    alone = mesh.expose("alone", "tcp", eks=eks.port)
    web = eks.connect(expose(mesh, servers, "web", "http"))
    web.sendall(REQUEST)
    assert eks.accept().recv(100).startswith(b"GET")
    client, _ = eks.open_pair(moving)
    surviving = [eks.open_pair(port) for port in (patient, alone)]
    with mesh.links["eks"].cut():
        end = time.monotonic() + 10
        surviving[0][0].sendall(b"sent during the outage")
        assert receive(client) == CUT
        assert web.recv(100).startswith(b"HTTP/1.1 503")
        assert [find_receiver(servers, port) for port in (moving, patient)] == ["gke", "gke"]
        wait_for(lambda: mesh.count("moving")["errors"] == 1, "the count of the closed connection")
        time.sleep(max(0, end - time.monotonic()))  # the outage under test
    assert surviving[0][1].recv(100) == b"sent during the outage"
    for pair in surviving:
        assert_open(*pair)
    mesh.wait_for_states("moving", eks="ready")
    assert find_receiver(servers, moving) == "eks"


def test_weights_split_new_connections_and_leave_open_ones(mesh, servers):
    port = expose(mesh, servers, "split")
    pair = servers["eks"].open_pair(port)
    mesh.rules["weights"]["split"] = {"eks": 1, "gke": 3}
    mesh.apply()
    found = Counter(find_receiver(servers, port) for _ in range(200))
    assert 0 < found["eks"] < found["gke"]
    mesh.rules["drained"]["split"] = ["eks"]
    mesh.apply()
    assert {find_receiver(servers, port) for _ in range(20)} == {"gke"}
    assert_open(*pair)


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_silent_link_ends_connections_that_predate_the_second_datacenter(mesh, servers, protocol):
    name = f"early-{protocol}"
    mesh.rules["weights"][name] = {"eks": 1}
    client = servers["eks"].connect(mesh.expose(name, protocol, eks=servers["eks"].port))
    client.sendall(REQUEST)
    serving = servers["eks"].accept()
    assert serving.recv(1000).startswith(b"GET")
    serving.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n")
    assert client.recv(1000).startswith(b"HTTP/1.1 200")
    mesh.add_source(name, gke=servers["gke"].port)
    with mesh.links["eks"].cut():
        assert receive(client) == (CUT if protocol == "tcp" else describe(b""))


def test_silent_link_leaves_the_connections_of_the_other_weight_open(mesh, servers):
    port = expose(mesh, servers, "both")
    mesh.rules["weights"]["both"] = {"eks": 1, "gke": 1}
    mesh.apply()
    pairs = dict(open_pair(servers, port) for _ in range(40))
    with mesh.links["eks"].cut():
        assert receive(pairs["eks"][0]) == CUT
        assert_open(*pairs["gke"])
