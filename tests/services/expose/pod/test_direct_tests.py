"""Test the page /pods against real servers, and the functions with which traces read it."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace
from urllib.parse import parse_qsl, urlsplit

import pytest

from fakes.exposed_evidence import SERVER, WORKING
from meshkit.base.errors import MeshkitError
from meshkit.base.pod.log import QueryError
from meshkit.diagnosis.trace.exposed.collect import exposed_tracer, namespace_proxies
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import PROXY, SERVICE_LABEL

KEY = WORKING.path.key
HOST = "127.0.0.1"
EXPORT = {"key": KEY, "name": "api", "port": 80, "protocol": "http", "service": "api", "port_name": ""}
EXPORT |= {"host": "", "jwt": None, "callers": {"web": "aks"}}


def create_slice(service, port):
    metadata = {"labels": {SERVICE_LABEL: service}}
    endpoints = [{"addresses": [HOST]}]
    return {"metadata": metadata, "addressType": "IPv4", "ports": [{"port": port}], "endpoints": endpoints}


class Cluster:
    """Two proxies, and a client without exec. One pod of the application listens, and one refuses."""

    def __init__(self, server, closed):
        self.server = server
        ports = [each.getsockname()[1] for each in (server, closed)]
        self.good, self.bad = (f"{HOST}:{port}" for port in ports)
        imported = EXPORT | {"hostname": HOST, "port": ports[1], "listen": ports[0]}
        self.export = dict(EXPORT)
        config = {"datacenter": "eks", "exports": [self.export], "imports": [imported]}
        self.state = SharedState()
        self.state.update_view(
            config=config,
            slices=[create_slice(PROXY, 1), *(create_slice("api", port) for port in ports)],
            services={"api": {"clusterIP": HOST}},
            intentions=[("web", "allow")],
            rules={"drained": {"drained": ["eks"]}},
        )
        self.page = direct_tests.DirectTester(lambda: self.state.get().view)
        self.old_pods = []
        pods = [SimpleNamespace(name=name, ready=True, address=HOST) for name in ("one", "two")]
        self.side = replace(WORKING.destination, config=config, pods=pods)
        self.kube = {SERVER.datacenter: self}

    def pod_get(self, pod, _namespace, _port, path):
        if pod in self.old_pods:
            return 404, ""
        page = self.page(dict(parse_qsl(urlsplit(path).query)))
        return page.status, b"".join(page.parts).decode()


@pytest.fixture
def cluster():
    with socket.create_server((HOST, 0)) as server, socket.socket() as closed:
        closed.bind((HOST, 0))
        server.settimeout(60)
        yield Cluster(server, closed)


def test_connections_need_no_exec(cluster):
    expected = {cluster.good: "connected", cluster.bad: "Connection refused"}
    assert namespace_proxies.connect_to_applications(cluster, cluster.side, [KEY, "other.80"]) == {KEY: expected}
    assert namespace_proxies.connect(cluster, cluster.side, [cluster.bad]) == {cluster.bad: "Connection refused"}
    with pytest.raises(MeshkitError, match="other addresses"):
        namespace_proxies.connect(cluster, cluster.side, ["unknown:80"])


def test_entrances_are_service_and_proxies(cluster):
    cluster.side.config["imports"][0]["hostname"] = "localhost"
    expected = {cluster.good: "connected", cluster.bad: "Connection refused"}
    assert namespace_proxies.connect(cluster, cluster.side, list(expected)) == expected


def test_agent_sends_same_request_as_exec_and_returns_no_body(cluster):
    request = exposed_tracer.Request("/a b\r\n?x=1")
    with ThreadPoolExecutor() as pool:
        sent = pool.submit(exposed_tracer.send_request, cluster, cluster.side, WORKING.path, request, [cluster.good])
        with cluster.server.accept()[0] as connection:
            assert connection.recv(1000).decode() == request.format(WORKING.path)
            connection.sendall(b"HTTP/1.1 500 secret\r\nX: secret\r\nContent-Length: 6\r\n\r\nsecret")
    assert sent.result()[cluster.good]["status"] == 500
    assert "secret" not in str(sent.result())


def test_headers_use_exec(cluster, monkeypatch):
    monkeypatch.setattr(exposed_tracer, "_run_program", lambda *_: "exec")
    request = exposed_tracer.Request("/", (("X", "1"),))
    assert exposed_tracer.send_request(cluster, cluster.side, WORKING.path, request, [cluster.good]) == "exec"


def test_proxy_without_page_is_error_with_hint(cluster):
    cluster.old_pods = ["one"]
    with pytest.raises(MeshkitError, match="pod one is too old") as raised:
        namespace_proxies.connect(cluster, cluster.side, [cluster.bad])
    assert "meshkit federate" in raised.value.hint


@pytest.mark.parametrize(
    ("export", "query", "status"),
    [
        ({"jwt": {"issuer": "a"}}, {}, 403),
        ({"name": "drained"}, {}, 403),
        ({"callers": {"denied": "aks"}}, {}, 403),
        ({"protocol": "grpc"}, {}, 403),
        ({}, {"path": "/ HTTP/1.1\r\n\r\nDELETE /"}, 400),
        ({}, {"path": "/\n"}, 400),
        ({}, {"path": "http://localhost/"}, 400),
        ({}, {"to": "entrances"}, 400),
        ({}, {"key": "other.80"}, 409),
    ],
)
def test_refusal_opens_no_connection(cluster, export, query, status):
    cluster.export.update(export)
    assert cluster.page({"key": KEY, "test": "call"} | query).status == status
    cluster.server.settimeout(0)
    with pytest.raises(BlockingIOError):
        cluster.server.accept()


def test_request_to_import_names_no_other_host(cluster):
    with pytest.raises(QueryError):
        direct_tests.send_request(cluster.side.config["imports"][0], "http://localhost/")


def test_page_beyond_limit_is_refused(cluster, monkeypatch):
    monkeypatch.setattr(direct_tests, "MAX_PAGES", 1)
    monkeypatch.setattr(direct_tests, "QUEUE_S", 0)
    page = direct_tests.DirectTester(lambda: cluster.state.get().view)
    first = threading.Thread(target=page, args=({"key": KEY, "test": "call"},))
    first.start()
    with cluster.server.accept()[0]:
        assert page({"key": KEY}).status == 429
    first.join()
    assert page({"key": KEY}).status == 200
