"""Test which connections a proxy opens to applications by itself, with servers on loopback."""

import socket
from contextlib import suppress

import pytest

from meshkit.expose.pod import hosts, self_tests
from meshkit.expose.pod.names import REFUSED
from meshkit.expose.pod.view import View

FAILED = "cluster.app.web.80.upstream_cx_connect_fail"


@pytest.fixture
def server(monkeypatch):
    """Yield a socket that refuses connections until it listens."""
    monkeypatch.setattr(self_tests, "INTERVAL_S", 0)
    monkeypatch.setattr(hosts, "PATIENT_S", 0.01)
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


def create_view(server, protocol):
    export = {"key": "web.80", "name": "web", "protocol": protocol, "service": "web", "port_name": ""}
    endpoints = {
        "metadata": {"labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4",
        "ports": [{"port": server.getsockname()[1]}],
        "endpoints": [{"addresses": ["127.0.0.1"]}],
    }
    return View(config={"datacenter": "eks", "exports": [export | {"host": "", "jwt": None}]}, slices=[endpoints])


def test_idle_http_port_fails_after_two_tests_and_recovers_after_one(server):
    view = create_view(server, "http")
    tester = self_tests.ApplicationTester(view)
    for expected in ({}, {"web.80": REFUSED}):
        tester()
        assert view.failures == expected
    server.listen()
    tester()
    assert view.failures == {}


def test_tcp_port_gets_connections_only_after_envoy_has_failed(server):
    view = create_view(server, "tcp")
    tester = self_tests.ApplicationTester(view)
    tester.add_counters({FAILED: 2})
    for _ in range(3):
        tester()
    assert view.failures == {"web.80": REFUSED}
    server.listen()
    for _ in range(3):
        tester()
    assert (view.failures, count_connections(server)) == ({}, 1)


def test_name_is_resolved_only_while_its_service_leads_to_the_proxies(monkeypatch):
    names = []

    def resolve(name):
        names.append(name)
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(self_tests, "INTERVAL_S", 0)
    monkeypatch.setattr(socket, "gethostbyname", resolve)
    port = {"key": "db.5432", "name": "db", "service": "db", "port": 5432, "listen": 21000, "protocol": "tcp"}
    view = View(config={"imports": [port]}, services={"db": {}})
    tester = self_tests.NameTester(view)
    tester()
    assert names == []
    view.services = {"db": {"selector": {"meshkit.dev/proxy": "true"}, "ports": [{"port": 5432, "targetPort": 21000}]}}
    tester()
    tester()
    assert tester.failures == {"db.5432": "can't resolve the name (Name or service not known)"}
