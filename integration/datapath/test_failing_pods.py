"""Test that callers reach a working pod if there is one."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import count

import pytest
from datapath.mesh import Mesh, wait_for
from datapath.sockets import WAIT_S
from datapath.web_pods import HANG, get, run_pods
from ports import reserve_port

from meshkit.lab.lab_processes import wait_until
from meshkit.services.expose.pod.failing_pods import FIRST_REST_S

PATHS = map("/{}".format, count())


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    made = Mesh(tmp_path_factory.mktemp("mesh"), servers=("eks", "gke"))
    made.tests_applications = True
    with made:
        yield made


@pytest.fixture
def pods():
    with run_pods(3) as made:
        yield made


def expose(mesh, name, pods, **options):
    return mesh.expose(name, "http", options, eks=[each.port for each in pods])


def call(port, path="", timeout_s=WAIT_S):
    """Send 60 requests, each with its own path by default. Return the different answers."""
    with ThreadPoolExecutor(30) as pool:
        return set(pool.map(lambda each: get(port, each, timeout_s), [path or next(PATHS) for _ in range(60)]))


def count_avoided(mesh, name):
    return len(mesh.server().read()["avoided_pods"].get(mesh.get_key(name), ()))


def wait_for_avoided(mesh, name, port, wanted):
    limit_s = FIRST_REST_S + WAIT_S
    wait_until(lambda: call(port, timeout_s=0.5) and count_avoided(mesh, name) == wanted, limit_s, "the avoided pods")
    mesh.apply()


@pytest.mark.parametrize(("status", "bad"), [(HANG, 1), (500, 2)])
def test_proxy_avoids_bad_pods_and_repeats_no_request(mesh, pods, status, bad):
    name = f"bad-{status}"
    port = expose(mesh, name, pods)
    for each in pods[:bad]:
        each.status = status

    wait_for_avoided(mesh, name, port, bad)

    assert call(port) == {(200, each.name) for each in pods[bad:]}
    assert set((pods[0].paths + pods[1].paths + pods[2].paths).values()) == {1}


@pytest.mark.long
def test_repaired_pod_returns(mesh, pods):
    port = expose(mesh, "repaired", pods)
    pods[0].status = 500
    wait_for_avoided(mesh, "repaired", port, 1)
    pods[0].status = 200

    wait_for_avoided(mesh, "repaired", port, 0)

    assert call(port) == {(200, each.name) for each in pods}


def test_common_errors_long_polls_and_the_switch_keep_all_pods(mesh, pods):
    for each in pods[:2]:
        each.status = 500
    failing = expose(mesh, "failing", pods[:2])
    polling = expose(mesh, "polling", pods)
    kept = expose(mesh, "kept", pods[1:], keeps_failing_pods=True)
    call(failing)
    call(kept)
    assert call(polling, "/poll", timeout_s=0.5) == {(HANG, "")}

    # After this later decision, the agent has also evaluated the requests above.
    wait_for_avoided(mesh, "control", expose(mesh, "control", pods[1:]), 1)

    assert call(failing) == {(500, each.name) for each in pods[:2]}
    assert call(kept) == {(500, pods[1].name), (200, pods[2].name)}
    assert count_avoided(mesh, "polling") == 0


@pytest.mark.parametrize("protocol", ["http", "tcp"])
def test_cluster_gets_traffic_only_while_its_pods_accept_connections(mesh, pods, protocol):
    port = mesh.expose(protocol, protocol, eks=pods[0].port)
    far = (200, pods[0].name)
    mesh.rules["weights"][protocol] = {"gke": 1}
    closed = reserve_port()

    def read_near():
        return mesh.caller.read()["imports"][mesh.get_key(protocol)]["gke"]

    def has_failure():
        assert get(port) == far
        return read_near()["failure"]

    def has_left():
        with suppress(ConnectionError):
            return get(port) == far

    mesh.add_source(protocol, gke=closed)
    wait_for(has_failure, "the failed test")
    with run_pods(1, port=closed) as (near,):
        wait_for(lambda: get(port) == (200, near.name), "the move to the repaired cluster")
    mesh.targets[protocol]["gke"] = reserve_port()
    mesh.apply()
    wait_for(has_left, "the failover")
    assert call(port) == {far}
