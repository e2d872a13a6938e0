"""Test that streams outlive gateways and short outages, and end with a reset when a relay or a deadline ends them."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest
from datapath.mesh import TRUST_DOMAIN, Link, Mesh, Pod, wait_for
from datapath.relays import (
    create_impatient_mesh,
    list_sockets,
    pause_relay,
    restart_gateways,
    restart_relay,
    wait_for_failures,
)
from datapath.sockets import RESET, WAIT_S, Balancer, Server, assert_open, call, describe, receive
from datapath.tcp_scripts import NOISE

import meshkit

ONLY_RESET = describe(b"", RESET)
DATA = NOISE[:8_000_000]
CUT_S = 4
"""An outage that is long enough for the relay to look for another lane."""

PROMPT_S = 30
"""Less than the time for which a stream waits for a lane. So an end within this time has another cause."""


class ReplicatedMesh(Mesh):
    """A mesh with a second serving pod in eks. The ``balancer`` first leads to the first pod."""

    def __enter__(self):
        super().__enter__()
        try:
            self._start_sibling()
        except BaseException:
            self.close()
            raise
        return self

    def _start_sibling(self):
        place = self.server().place
        pod = Pod(self._folder / "sibling", place, Path(meshkit.__file__).parents[1], self.limits["memory_bytes"])
        self.sibling = self.pods["sibling"] = self.enter_context(pod.run())
        pod.tell(
            trust_domain=TRUST_DOMAIN,
            roots=self.authority.pem,
            leaf=self.authority.issue(place),
            addresses={"127.0.0.1": "127.0.0.1"},
        )
        for each in (self.server(), pod):
            each.tell(mesh_ports=[self.server().ports["MESH_PORT"], pod.ports["MESH_PORT"]])
        self.sibling_link = Link(self._folder / "to-sibling", pod.ports["MESH_PORT"])
        self.callback(self.sibling_link.kill)
        self.sibling_link.start()
        self.balancer = add_balancer(self)

    def _create_config(self, name):
        return super()._create_config(self.pods[name].place)

    def _create_slices(self, name):
        return super()._create_slices(self.pods[name].place)


def add_balancer(mesh):
    link = mesh.links["eks"]
    balancer = mesh.enter_context(Balancer(link.port))
    link.port = balancer.port
    return balancer


@pytest.fixture
def mesh(tmp_path):
    with Mesh(tmp_path) as made:
        yield made


@pytest.fixture
def server():
    with Server() as made:
        yield made


@contextmanager
def transfer(sender, receiver):
    """Stay in the middle of a transfer while the context is open. Then require each byte, and the end."""

    def send():
        sender.sendall(DATA)
        sender.shutdown(socket.SHUT_WR)

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        assert receive(receiver, 1_000_000) == describe(DATA[:1_000_000], "open")
        yield
        assert receive(receiver) == describe(DATA[1_000_000:])
        sending.result()


def receive_promptly(*ends):
    for each in ends:
        each.settimeout(PROMPT_S)
    return [receive(each) for each in ends]


@contextmanager
def assert_survival(mesh, server):
    """Require that an idle connection, an upload and a download survive the context, unnoticed by the counters."""
    port = mesh.expose("db", "tcp", eks=server.port)
    idle = server.open_pair(port)
    with transfer(*server.open_pair(port)), transfer(*reversed(server.open_pair(port))):
        yield port
    assert_open(*idle)
    assert not server.has_new_connection()
    assert [mesh.count("db")[key] for key in ("requests", "errors", "resets")] == [3, 0, 0]
    mesh.apply()  # fails if a relay has logged a bug


def test_streams_survive_killed_gateways(mesh, server):
    with assert_survival(mesh, server):
        mesh.links["eks"].kill()
        wait_for(lambda: mesh.count("db")["state"] == "unreachable", "the report of the outage")
        mesh.links["eks"].start()


def test_streams_survive_short_cut(mesh, server):
    with assert_survival(mesh, server), mesh.links["eks"].cut():
        time.sleep(CUT_S)


def test_streams_leave_silent_gateway(mesh, server):
    balancer = add_balancer(mesh)
    with assert_survival(mesh, server):
        balancer.lose_node(keeps_every=1)


def leave_spare_lane(mesh, server, port):
    for end in server.open_pair(port):
        end.close()
    wait_for(lambda: not mesh.caller.read()["open"], "a free lane")


def test_first_bytes_in_silent_lane_reach_server_once(mesh, server):
    balancer = add_balancer(mesh)
    port = mesh.expose("db", "tcp", eks=server.port)
    leave_spare_lane(mesh, server, port)
    balancer.lose_node(keeps_every=1)
    client = server.connect(port)
    client.sendall(b"order")
    client.shutdown(socket.SHUT_WR)
    assert receive(server.accept()) == describe(b"order")
    assert not server.has_new_connection()


def test_stream_survives_loss_of_new_lane_before_greeting_of_known_pod(mesh, server):
    balancer = add_balancer(mesh)
    port = mesh.expose("db", "tcp", eks=server.port)
    leave_spare_lane(mesh, server, port)
    balancer.largest_read = 10_000  # the first bytes travel with the end of the handshake
    with pause_relay(mesh.caller):
        restart_gateways(mesh)
        wait_for(lambda: not list_sockets(mesh.caller, "state", "established", f"dport = :{balancer.port}"), "the loss")
        client = server.connect(port)
        client.sendall(DATA[:50_000])
    serving = server.accept()
    balancer.largest_read = 1 << 16
    assert receive(serving, 50_000) == describe(DATA[:50_000], "open")
    assert_open(client, serving)
    assert not server.has_new_connection()


def test_first_bytes_in_silent_lane_never_reach_another_cluster(tmp_path, server):
    with Mesh(tmp_path, servers=("eks", "gke")) as mesh, Server() as other:
        mesh.rules["weights"]["db"] = {"eks": 1}
        port = mesh.expose("db", "tcp", {"outage_s": WAIT_S}, eks=server.port, gke=other.port)
        leave_spare_lane(mesh, server, port)
        with mesh.links["eks"].cut():
            client = server.connect(port)
            client.sendall(b"order")
            client.shutdown(socket.SHUT_WR)
            time.sleep(CUT_S)
            mesh.rules["weights"]["db"] = {"gke": 2}
            mesh.apply()
            other.open_pair(port)
        assert receive(server.accept()) == describe(b"order")
        assert not server.has_new_connection()
        assert not other.has_new_connection()


def test_streams_of_lost_cluster_are_reset_if_another_is_ready(tmp_path, server):
    with Mesh(tmp_path, servers=("eks", "gke")) as mesh, Server() as other:
        mesh.rules["weights"]["db"] = {"eks": 1}
        port = mesh.expose("db", "tcp", eks=server.port, gke=other.port)
        client, serving = server.open_pair(port)
        with mesh.links["eks"].cut():
            assert receive_promptly(client) == [ONLY_RESET]
            other.open_pair(port)
        assert receive(serving) == ONLY_RESET
        wait_for_failures(mesh, "db", errors=1, resets=1)


def test_new_stream_avoids_dead_spare_lanes_after_agent_sees_lost_gateway(mesh, server):
    balancer = add_balancer(mesh)
    port = mesh.expose("db", "tcp", eks=server.port)
    leave_spare_lane(mesh, server, port)
    with Server(backlog=0) as silent:
        silent.connect(silent.port)  # fills the queue, so that the address drops each SYN
        balancer.lose_node(keeps_every=1)
        mesh.caller.tell(gateway_pods=[("127.0.0.1", silent.port), ("127.0.0.1", balancer.port)])
        wait_for(lambda: mesh.caller.read()["detours"], "the detour")
        mesh.apply()
        with pause_relay(mesh.caller):  # so that these bytes travel with OPEN
            server.connect(port).sendall(DATA[:50_000])
        assert receive(server.accept(), 50_000) == describe(DATA[:50_000], "open")
    assert balancer.dropped_bytes < 50_000


def test_streams_resume_at_their_pod_through_its_sibling(tmp_path, server):
    with ReplicatedMesh(tmp_path) as mesh:
        with assert_survival(mesh, server) as port:
            mesh.balancer.target = mesh.sibling_link.port
            mesh.links["eks"].kill()
        assert mesh.sibling.read()["open"] == {}
        mesh.wait_for_states("db", eks="ready")
        server.open_pair(port)
        assert mesh.sibling.read()["open"] == {f"app.{mesh.get_key('db')}": 1}


def test_sibling_reports_killed_serving_relay(tmp_path, server):
    with ReplicatedMesh(tmp_path) as mesh:
        ends = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
        mesh.balancer.target = mesh.sibling_link.port
        mesh.server().kill_relay()
        assert receive_promptly(*ends) == [ONLY_RESET] * 2
        assert not server.has_new_connection()


def test_restarted_serving_relay_resets_old_streams_and_serves_new_ones(mesh, server):
    port = mesh.expose("db", "tcp", eks=server.port)
    ends = server.open_pair(port)
    restart_relay(mesh.server())
    assert receive_promptly(*ends) == [ONLY_RESET] * 2
    assert not server.has_new_connection()
    wait_for_failures(mesh, "db", errors=1, resets=1)
    mesh.wait_for_states("db", eks="ready")
    server.open_pair(port)


@pytest.mark.parametrize("datacenter", ["aks", "eks"], ids=["calling", "serving"])
def test_terminated_relay_resets_both_ends(mesh, server, datacenter):
    ends = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
    relay = mesh.server(datacenter).relay
    relay.terminate()
    assert receive_promptly(*ends) == [ONLY_RESET] * 2
    assert relay.wait(WAIT_S) == 0


def test_streams_are_reset_if_gateways_stay_away(tmp_path, server):
    with create_impatient_mesh(tmp_path) as mesh:
        ends = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
        mesh.links["eks"].kill()
        assert receive_promptly(*ends) == [ONLY_RESET] * 2
        wait_for_failures(mesh, "db", errors=1, resets=1)


def test_new_stream_in_silent_lane_is_reset_before_open_ones(tmp_path, server):
    with create_impatient_mesh(tmp_path) as mesh:
        port = mesh.expose("db", "tcp", {"outage_s": 10 * WAIT_S}, eks=server.port)
        pair = server.open_pair(port)
        mesh.apply()
        with mesh.links["eks"].cut():
            assert call(port) == ONLY_RESET
        assert_open(*pair)


@pytest.mark.parametrize("sender", [0, 1], ids=["upload", "download"])
def test_stream_gives_up_after_few_dials_if_each_lane_closes_at_its_bytes(tmp_path, server, sender):
    with create_impatient_mesh(tmp_path) as mesh:
        balancer = add_balancer(mesh)
        ends = server.open_pair(mesh.expose("db", "tcp", eks=server.port))
        before = balancer.accepted
        balancer.largest_read = 8000
        ends[sender].sendall(DATA[:50_000])
        assert [each.ending for each in receive_promptly(*ends)] == [RESET] * 2
        assert balancer.accepted - before < 20
