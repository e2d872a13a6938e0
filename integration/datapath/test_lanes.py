"""Test that connections reuse lanes, and that lanes follow the roots and hold many streams."""

import signal
import socket
from contextlib import ExitStack

import pytest
from datapath.mesh import Authority, Mesh, wait_for
from datapath.relays import create_changed_mesh, list_sockets
from datapath.sockets import WAIT_S, Balancer, Server, assert_open, describe, receive
from datapath.web_pods import get, run_pods

from meshkit.services.expose.pod.relay.frames import ALPN
from meshkit.services.expose.pod.relay.lane_pools import MAX_DIALS, MAX_SPARES


class CountingBalancer(Balancer):
    """Counts the connections that begin with a lane's handshake."""

    lanes = 0

    def accept(self):
        connection = super().accept()
        self.lanes += ALPN.encode() in connection.recv(4096, socket.MSG_PEEK)
        return connection


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_new_connections_need_no_handshake(tmp_path, protocol):
    with Mesh(tmp_path) as mesh, CountingBalancer(mesh.links["eks"].port) as balancer, run_pods(1) as (pod,):
        mesh.links["eks"].port = balancer.port
        port = mesh.expose("web", protocol, eks=pod.port)
        assert [get(port) for _ in range(200)] == [(200, pod.name)] * 200
        assert 0 < balancer.lanes <= 2 * MAX_SPARES


def test_stream_survives_new_roots_and_ends_with_its_certificate(tmp_path):
    with Mesh(tmp_path) as mesh, Server() as server:
        client, serving = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
        new = Authority()
        for roots, issuer in ((mesh.authority.pem + new.pem, mesh.authority), (mesh.authority.pem + new.pem, new)):
            for place, pod in mesh.pods.items():
                pod.tell(roots=roots, leaf=issuer.issue(place))
            mesh.apply()
        for pod in mesh.pods.values():
            pod.tell(roots=new.pem)
        mesh.apply()
        assert_open(client, serving)

        mesh.server().tell(roots=Authority().pem)
        mesh.apply()
        client.sendall(b"untrusted")
        mesh.server().relay.terminate()
        assert receive(serving) == describe(b"", "ConnectionResetError")


@pytest.mark.long
def test_limit_of_3000_connections_holds_across_a_lost_gateway(tmp_path):
    """The new handshakes take longer than a single stream would wait."""
    with create_changed_mesh(tmp_path, streams={"RESUME_S": 10}) as mesh, Server() as server:
        port = mesh.expose("db", "tcp", eks=server.port)
        pairs = [server.open_pair(port) for _ in range(3000)]
        with pytest.raises(ConnectionResetError):
            server.connect(port).recv(1)
        mesh.links["eks"].kill()
        mesh.links["eks"].start()
        for pair in pairs:
            assert_open(*pair)
        assert mesh.count("db")["errors"] == 1


def test_burst_opens_a_limited_number_of_handshakes_at_a_time(tmp_path):
    with Mesh(tmp_path) as mesh, Server() as server:
        port = mesh.expose("db", "tcp", {"outage_s": WAIT_S}, eks=server.port)
        gateway = mesh.links["eks"]
        with gateway.cut():
            clients = [server.connect(port) for _ in range(3 * MAX_DIALS)]
            wait_for(lambda: sum(mesh.caller.read()["open"].values()) == len(clients), "the relay's streams")
            assert 0 < len(list_sockets(mesh.caller, f"dport = :{gateway.port}")) <= MAX_DIALS
        for client in clients:
            client.sendall(b"x")
        assert [server.accept().recv(1) for _ in clients] == [b"x"] * len(clients)


def test_connections_do_not_wait_for_the_agents(tmp_path):
    with Mesh(tmp_path) as mesh, Server() as server, ExitStack() as paused:
        port = mesh.expose("db", "tcp", eks=server.port)
        for pod in mesh.pods.values():
            pod.agent.send_signal(signal.SIGSTOP)
            paused.callback(pod.agent.send_signal, signal.SIGCONT)
        assert_open(*server.open_pair(port))
