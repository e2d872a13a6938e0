"""Test the connections that the calling proxies keep opening to each other."""

import socket
import threading

import pytest

from linux_only import needs_linux
from meshkit.services.expose.pod import hop_tester
from meshkit.services.expose.pod.agent_state import Applied, SharedState
from meshkit.services.expose.pod.proxy_names import PROXY, SERVICE_LABEL
from meshkit.services.expose.pod.status_page import DAMAGED, REFUSED

pytestmark = needs_linux("the kernel's data about sockets")
COUNT = hop_tester.USUAL_COUNT


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


@pytest.fixture
def state(server):
    port = {"name": "web", "protocol": "http", "listen": server.getsockname()[1]}
    metadata = {"labels": {SERVICE_LABEL: PROXY}}
    proxies = {"metadata": metadata, "addressType": "IPv4", "endpoints": [{"addresses": ["127.0.0.1"]}]}
    shared = SharedState()
    shared.update_view(config={"imports": [port]}, slices=[proxies])
    shared.record(applied=Applied(shared.get().view), has_started=True)
    return shared


def run_round(tester, server, answer):
    thread = threading.Thread(target=tester)
    thread.start()
    for _ in range(COUNT):
        with server.accept()[0] as connection:
            connection.recv(100)
            connection.send(answer)
    thread.join()


def test_faults_are_reported_with_the_good_rounds_before_them(server, state):
    tester = hop_tester.EntranceTester(state)
    run_round(tester, server, b"\0")
    run_round(tester, server, b"\0")
    assert not state.get().entrance_tests

    run_round(tester, server, b"?")
    server.close()
    tester()

    faults = [series["faults"] for results in state.get().entrance_tests for series in results.values()]
    assert faults == [{}, {DAMAGED: COUNT}, {REFUSED: hop_tester.DOUBTFUL_COUNT}]


def test_port_that_has_not_opened_yet_is_no_fault(server, state):
    server.close()
    tester = hop_tester.EntranceTester(state)

    tester()
    tester()

    assert not state.get().entrance_tests
