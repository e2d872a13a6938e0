"""Test that an application's reset arrives as a reset, after the bytes that a direct connection would deliver."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from datapath.mesh import reserve_port, wait_for
from datapath.relays import list_sockets, pause_relay, wait_for_failures
from datapath.sockets import (
    RESET,
    Server,
    count_unconfirmed,
    describe,
    fill,
    is_closed,
    receive,
    reset,
    wait_for_confirmation,
)
from datapath.tcp_scripts import NOISE

from meshkit.base.model.exposure import ExposedPort, Source


@pytest.fixture
def server():
    with Server() as made:
        yield made


def open_ends(server, port, who):
    """Return the end of the client or of the server, and then the other one."""
    return server.open_pair(port)[:: 1 if who == "client" else -1]


@pytest.mark.parametrize("is_half_closed", [False, True])
@pytest.mark.parametrize("who", ["client", "server"])
def test_reset_arrives_after_last_bytes_and_is_no_error(mesh, server, who, is_half_closed):
    name = f"reset-{who}-{int(is_half_closed)}"
    for port in (server.port, mesh.expose(name, "tcp", eks=server.port)):
        resetting, other = open_ends(server, port, who)
        if is_half_closed:
            other.shutdown(socket.SHUT_WR)
            assert receive(resetting) == describe(b"")
        resetting.sendall(b"last words")
        reset(resetting)
        assert receive(other) == describe(b"last words", RESET)
    wait_for_failures(mesh, name, errors=0, resets=1)


@pytest.mark.parametrize("who", ["client", "server"])
def test_reset_waits_for_slow_reader(mesh, server, who):
    data = NOISE[:400_000]
    resetting, other = open_ends(server, mesh.expose(f"slow-{who}", "tcp", eks=server.port), who)
    other.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
    resetting.sendall(data)
    wait_for_confirmation(resetting)
    reset(resetting)
    pauses = [(position, 0.2) for position in range(0, len(data), 50_000)]
    assert receive(other, pauses=pauses) == describe(data, RESET)


def test_reset_of_external_host_follows_all_bytes_of_a_large_receive_buffer(mesh, server):
    ports = (ExposedPort("", server.port, "tcp", reserve_port()),)
    mesh.expose("external", "tcp", {"sources": (Source("eks", "127.0.0.1"),), "ports": ports}, eks=[])
    client, serving = server.open_pair(ports[0].proxy_port)
    with ThreadPoolExecutor() as pool:  # the kernel enlarges the buffer during a fast transfer
        pool.submit(serving.sendall, NOISE)
        assert receive(client, len(NOISE)) == describe(NOISE, "open")
    confirmed = fill(serving) - count_unconfirmed(serving)
    reset(serving)
    received = receive(client)
    assert received.size >= confirmed
    assert received.ending == RESET


def test_reset_reaches_end_that_never_reads(mesh, server):
    client, serving = server.open_pair(mesh.expose("deaf", "tcp", eks=server.port))
    fill(serving)
    reset(serving)
    wait_for(lambda: is_closed(client), "the reset")
    assert receive(client).ending == RESET


@pytest.mark.parametrize("ending", [RESET, "end"])
def test_relay_that_finds_reset_while_sending_passes_on_the_right_ending(mesh, server, ending):
    client, serving = server.open_pair(mesh.expose(f"taken-{ending.lower()}", "tcp", eks=server.port))
    with pause_relay(mesh.server()):
        client.sendall(NOISE[:40_000])
        wait_for(lambda: max(list_sockets(mesh.server()).values()) > 40_000, "the bytes in the lane")
        serving.sendall(b"last words")
        if ending == "end":
            serving.shutdown(socket.SHUT_WR)
        reset(serving)
    assert receive(client) == describe(b"last words", ending)


def test_greeting_arrives_if_server_resets_before_relay_notices_the_connection(mesh):
    with Server(backlog=0) as server:
        port = mesh.expose("greeting", "tcp", eks=server.port)
        server.connect(server.port)  # fills the queue, so that the relay's kernel must repeat its SYN
        client = server.connect(port)
        wait_for(lambda: list_sockets(mesh.server(), "state", "syn-sent"), "the relay's attempt")
        with pause_relay(mesh.server()):
            server.accept()
            serving = server.accept()
            serving.sendall(b"too many connections")
            reset(serving)
        assert receive(client) == describe(b"too many connections", RESET)


def test_reset_spares_new_connection_that_gets_the_same_descriptor(mesh, server):
    port = mesh.expose("reused", "tcp", eks=server.port)
    client, serving = server.open_pair(port)
    with pause_relay(mesh.caller):
        reset(serving)
        wait_for(lambda: any(list_sockets(mesh.caller).values()), "the reset in the lane")
        clients = [server.connect(port) for _ in range(8)]
        reset(client)
    for each in [server.accept() for _ in clients]:
        each.sendall(b"x")
    assert [receive(each, 1) for each in clients] == [describe(b"x", "open")] * len(clients)


@pytest.mark.parametrize("end", [reset, socket.socket.close], ids=["reset", "close"])
def test_lanes_are_reused_after_each_ending(mesh, server, end):
    port = mesh.expose(f"lanes-{end.__name__}", "tcp", eks=server.port)
    lanes = set()
    before = list_sockets(mesh.caller, f"dport = :{mesh.links['eks'].port}").keys()
    for number in range(40):
        first, second = open_ends(server, port, "client" if number % 2 else "server")
        lanes.update(list_sockets(mesh.caller, f"dport = :{mesh.links['eks'].port}"))
        end(first)
        receive(second)
        second.close()
    assert len(lanes - before) < 10
