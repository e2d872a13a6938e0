"""Test that one bad gateway or proxy among several gets no calls."""

import signal
import socket
from http.client import HTTPException
from pathlib import Path

import pytest
from datapath.mesh import CALLER, Mesh, Pod, wait_for
from datapath.sockets import Balancer, Server
from datapath.web_pods import get, run_pods
from ports import reserve_port

import meshkit
from meshkit.services.expose.pod.proxy_names import DEFAULT_LIMITS, REFUSED

CODE = Path(meshkit.__file__).parents[1]


class TwinMesh(Mesh):
    """A mesh whose proxies test the applications. The serving proxies in eks and gke stand for two replicas."""

    tests_applications = True

    def __init__(self, folder):
        super().__init__(folder, servers=("eks", "gke"))

    def introduce_twins(self):
        twins = [self.server("eks"), self.server("gke")]
        for each in twins:
            each.tell(siblings=[twin.ports["AGENT_PORT"] for twin in twins])
            wait_for(lambda each=each: is_ready(each), "the start of the proxy")
        return twins


def is_ready(pod):
    return get(pod.ports["AGENT_PORT"], "/ready")[0] == 200


@pytest.mark.long
@pytest.mark.parametrize("fault", ["closes", "is silent"])
def test_requests_avoid_a_gateway_that_finishes_no_handshake(tmp_path, fault):
    with Mesh(tmp_path) as mesh, Balancer(mesh.links["eks"].port) as balancer, run_pods(1) as (pod,):
        mesh.links["eks"].port = balancer.port
        balancer.break_every_other(closes=fault == "closes")
        port = mesh.expose("web", "http", eks=pod.port)
        server = mesh.enter_context(Server())
        tcp = mesh.expose("db", "tcp", eks=server.port)

        def is_reported():
            server.open_pair(tcp)  # each keeps a lane, so the relay needs new ones
            assert get(port) == (200, pod.name)
            return mesh.caller.read()["failing_handshakes"] == ["eks"]

        wait_for(is_reported, "the report of failing handshakes")
        for _ in range(10):
            is_reported()


@pytest.mark.long
def test_proxy_is_unready_only_while_a_sibling_works_better(tmp_path):
    with TwinMesh(tmp_path) as mesh, run_pods(1) as (pod,):
        mesh.expose("web", "http", eks=reserve_port(), gke=pod.port)
        bad, good = mesh.introduce_twins()
        wait_for(lambda: not is_ready(bad), "the withdrawal")
        assert "can't connect to the application of web" in bad.read()["withdrawn"]
        assert is_ready(good)

        good.envoy.send_signal(signal.SIGSTOP)
        wait_for(lambda: is_ready(bad) and not is_ready(good), "the withdrawal of the silent proxy")
        good.envoy.send_signal(signal.SIGCONT)
        mesh.targets["web"]["eks"] = pod.port
        mesh.apply()
        wait_for(lambda: is_ready(bad) and is_ready(good), "the return of both proxies")


@pytest.mark.long
def test_proxy_without_connections_learns_of_a_refusing_tcp_server(tmp_path):
    """A caller's polls can reach one proxy, while all its connections go to the other one."""
    with TwinMesh(tmp_path) as mesh:
        with Server() as server:
            port = mesh.expose("db", "tcp", eks=server.port, gke=server.port)
            mesh.introduce_twins()

        def list_failures():
            return [each["failure"] for each in mesh.caller.read()["imports"][mesh.get_key("db")].values()]

        assert list_failures() == ["", ""]
        with socket.create_connection(("127.0.0.1", port)):
            wait_for(lambda: list_failures() == [REFUSED] * 2, "the reports of both proxies")


@pytest.mark.parametrize(("memory_bytes", "is_alive"), [(DEFAULT_LIMITS["memory_bytes"], True), (1 << 20, False)])
def test_liveness_probe_fails_only_at_the_memory_limit(tmp_path, memory_bytes, is_alive):
    with Pod(tmp_path / "pod", CALLER, CODE, memory_bytes).run() as pod:

        def probe():
            try:
                return get(pod.ports["ALIVE_PORT"])[0] == 200
            except ConnectionRefusedError:
                return None
            except (ConnectionError, HTTPException):
                return False

        wait_for(lambda: probe() is is_alive, "the result of the probe")
