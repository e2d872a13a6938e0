"""Test which connections a proxy opens to applications by itself, with servers on loopback."""

import socket
from contextlib import suppress

import pytest

from meshkit.services.expose.pod import self_tests
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import REFUSED

FAILED = "cluster.app.web.80.upstream_cx_connect_fail"


@pytest.fixture
def server(monkeypatch):
    """Yield a socket that refuses connections until it listens."""
    monkeypatch.setattr(self_tests, "INTERVAL_S", 0)
    monkeypatch.setattr(self_tests, "PATIENT_S", 0.01)
    with socket.socket() as made:
        made.bind(("127.0.0.1", 0))
        made.settimeout(0)
        yield made


def count_connections(server):
    count = 0
    with suppress(BlockingIOError):
        while True:
            server.accept()[0].close()
            count += 1
    return count


def create_state(server, protocol):
    export = {"key": "web.80", "name": "web", "protocol": protocol, "service": "web", "port_name": ""}
    endpoints = {
        "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"port": server.getsockname()[1]}],
        "endpoints": [{"addresses": ["127.0.0.1"]}],
    }
    state = SharedState()
    state.update_view(config={"datacenter": "eks", "exports": [export | {"host": "", "jwt": None}]}, slices=[endpoints])
    return state


def test_idle_http_port_fails_after_two_tests_and_recovers_after_one(server):
    state = create_state(server, "http")
    tester = self_tests.ApplicationTester(state)
    for expected in ({}, {"web.80": REFUSED}):
        tester()
        assert state.get().view.failures == expected
    server.listen()
    tester()
    assert state.get().view.failures == {}


def test_tcp_port_gets_connections_only_after_envoy_has_failed(server):
    state = create_state(server, "tcp")
    tester = self_tests.ApplicationTester(state)
    state.record(failed_connections=self_tests.count_failed_connections(state.get().view, {FAILED: 2}))
    for _ in range(3):
        tester()
    assert state.get().view.failures == {"web.80": REFUSED}
    server.listen()
    for _ in range(3):
        tester()
    assert (state.get().view.failures, count_connections(server)) == ({}, 1)


def test_doubts_of_siblings_cause_one_connection_in_each_interval(server, monkeypatch):
    monkeypatch.setattr(self_tests, "INTERVAL_S", 3600)
    state = create_state(server, "tcp")
    tester = self_tests.ApplicationTester(state)
    server.listen()
    for _ in range(3):
        state.record(doubted=["web.80", "unknown.80"])
        tester()
    assert count_connections(server) == 1


def test_name_is_resolved_only_while_its_service_leads_to_the_proxies(monkeypatch):
    names = []

    def resolve(name):
        names.append(name)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(self_tests, "INTERVAL_S", 0)
    monkeypatch.setattr(socket, "gethostbyname", resolve)
    port = {"key": "db.5432", "name": "db", "service": "db", "port": 5432, "listen": 21000, "protocol": "tcp"}
    state = SharedState()
    state.update_view(config={"imports": [port]}, services={"db": {}})
    state.set_started()
    tester = self_tests.NameTester(state)
    tester()
    assert names == []
    spec = {"selector": {"meshkit.dev/proxy": "true"}, "ports": [{"port": 5432, "targetPort": 21000}]}
    state.update_view(services={"db": spec})
    tester()
    tester()
    assert state.get().name_failures == {"db.5432": "can't resolve the name (Name or service not known)"}
