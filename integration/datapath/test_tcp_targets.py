"""Test how the serving relay chooses among the pods of a TCP port, and finds a host."""

import pytest
from datapath.mesh import wait_for
from datapath.relays import wait_for_failures
from datapath.sockets import RESET, Server, call, describe
from datapath.web_pods import get, run_pods
from ports import reserve_port

from meshkit.base.model.exposure import ExposedPort, Source


@pytest.fixture
def pods():
    with run_pods(2) as made:
        yield made


@pytest.fixture
def silent():
    """Yield a server that drops each SYN, because its queue of connections is full."""
    with Server(backlog=0) as server:
        server.connect(server.port)
        yield server


def list_answers(port, count):
    return sorted(get(port)[1] for _ in range(count))


def test_pods_take_turns(mesh, pods):
    port = mesh.expose("turns", "tcp", eks=[each.port for each in pods])
    assert list_answers(port, 10) == sorted([each.name for each in pods] * 5)


@pytest.mark.parametrize("has_affinity", [False, True])
def test_connections_pass_refusing_and_silent_pods_without_error(mesh, pods, silent, has_affinity):
    name = f"retried-{int(has_affinity)}"
    port = mesh.expose(name, "tcp", {"affinity": has_affinity}, eks=[reserve_port(), silent.port, pods[0].port])
    assert {get(port, client=f"127.0.1.{number}") for number in range(1, 13)} == {(200, pods[0].name)}
    assert mesh.count(name)["errors"] == 0


def test_failing_pod_is_skipped_for_a_while(mesh, pods):
    failing = reserve_port()
    port = mesh.expose("skipped", "tcp", eks=[failing, pods[0].port])
    assert list_answers(port, 4) == [pods[0].name] * 4
    with run_pods(1, port=failing) as (repaired,):
        assert list_answers(port, 4) == [pods[0].name] * 4
        wait_for(lambda: get(port) == (200, repaired.name), "the return of the pod")


def test_skipped_pods_get_connections_if_no_other_is_left(mesh):
    ports = [reserve_port(), reserve_port()]
    port = mesh.expose("all-skipped", "tcp", eks=ports)
    assert [call(port) for _ in range(3)] == [describe(b"", RESET)] * 3
    with run_pods(1, port=ports[0]) as (repaired,):
        assert list_answers(port, 2) == [repaired.name] * 2


def test_only_pod_that_stays_silent_causes_reset(mesh, silent):
    assert call(mesh.expose("silent", "tcp", eks=silent.port)) == describe(b"", RESET)
    wait_for_failures(mesh, "silent", errors=1, resets=0)


def test_host_is_found_by_name(mesh):
    port = reserve_port()
    options = {"sources": (Source("eks", "localhost"),), "ports": (ExposedPort("", port, "tcp", reserve_port()),)}
    mesh.expose("host", "tcp", options, eks=[])
    exposed = options["ports"][0].proxy_port
    assert call(exposed) == describe(b"", RESET)
    with Server(port) as server:
        server.open_pair(exposed)
