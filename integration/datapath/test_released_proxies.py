"""Test new proxies together with those of the newest release, as during a rolling update."""

import socket
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest
from datapath.exported_mesh import ExportedMesh
from datapath.mesh import Mesh, wait_for
from datapath.sockets import Server, describe, receive
from datapath.tcp_scripts import NOISE
from datapath.web_pods import get, run_pods

import released
from meshkit.services.expose.pod.status_page import REQUIRED_KEYS


@pytest.fixture(scope="module")
def old_code(tmp_path_factory):
    return released.extract(released.NEWEST, tmp_path_factory.mktemp("release")).folder


def keeps_half_close(server, port):
    """Return whether data arrives after the server's half-close, which a tunnel loses."""
    client, serving = server.open_pair(port)
    serving.shutdown(socket.SHUT_WR)
    receive(client)
    client.sendall(b"late")
    client.close()
    return receive(serving) == describe(b"late")


@pytest.mark.parametrize("old", ["aks", "eks"])
def test_old_and_new_proxies_work_together(tmp_path, old_code, old):
    with Mesh(tmp_path, code={old: old_code}) as mesh, Server() as server:
        assert keeps_half_close(server, mesh.expose("db", "tcp", eks=server.port))
        assert mesh.count("db")["requests"] == 1
        assert mesh.caller.read().keys() >= REQUIRED_KEYS
        client = server.connect(mesh.expose("web", "http", eks=server.port))
        client.sendall(b"GET /a HTTP/1.1\r\nHost: web\r\n\r\n")
        serving = server.accept()
        request = serving.recv(1000)
        assert request.startswith(b"GET /a HTTP/1.1")
        serving.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
        assert client.recv(1000).startswith(b"HTTP/1.1 204")


@pytest.mark.parametrize("old", ["aks", "eks"])
def test_old_and_new_shared_proxies_work_together(tmp_path, old_code, old):
    with ExportedMesh(tmp_path, code={old: old_code}) as mesh, run_pods(1) as (pod,):
        ports = [mesh.expose(protocol, protocol, eks=pod.port) for protocol in ("tcp", "http")]
        ports += mesh.export_members("members", pod.port, ["a", "b"]).values()
        for affinity in (False, True):
            mesh.exposures = {name: replace(each, affinity=affinity) for name, each in mesh.exposures.items()}
            mesh.apply()
            assert [get(port) for port in ports] == [(200, pod.name)] * 4
        assert not [name for name in pod.headers if "meshkit" in name]


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_denial_ends_the_open_streams_of_an_old_caller(tmp_path, old_code, protocol):
    with Mesh(tmp_path, code={"aks": old_code}) as mesh, Server() as server:
        server.connect(mesh.expose("web", protocol, eks=server.port)).sendall(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n")
        serving = server.accept()
        assert serving.recv(1000).startswith(b"GET")
        mesh.intentions = []
        mesh.apply()
        assert receive(serving).ending in ("end", "ConnectionResetError")


@pytest.mark.parametrize("old", ["aks", "eks"])
def test_large_streams_pass_between_old_and_new_proxies(tmp_path, old_code, old):
    with Mesh(tmp_path, code={old: old_code}) as mesh, Server() as server, ThreadPoolExecutor(2) as pool:
        ends = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
        data = NOISE[:20_000_000]
        for end in ends:
            pool.submit(end.sendall, data)
        assert [receive(end, len(data), [(0, 0.5)]) for end in ends] == [describe(data, "open")] * 2
        for end in ends:
            end.close()
        wait_for(lambda: not any(pod.read()["open"] for pod in mesh.pods.values()), "the end of the connection")
