"""Test resets, lost gateways and denied callers on TCP ports."""

import json
import select
import socket
import ssl
from contextlib import suppress
from dataclasses import replace

import pytest
from datapath.mesh import CALLER, WAIT_S, Mesh, wait_for
from datapath.sockets import Server, assert_open, describe, receive, reset
from ports import reserve_port

from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.envoy_parts import ANY_TCP_PORT, get_alpn
from meshkit.services.expose.pod.proxy_names import CLOSED

NOTHING = describe(b"")


@pytest.fixture
def server():
    with Server() as made:
        yield made


def count_failures(mesh, name):
    """Return the errors and resets that ``meshkit traffic`` adds up from both ends."""
    cut = [each for each in mesh.server().read("/traffic")["cut"] if each["service"] == name]
    return tuple(sum(each[key] for each in (mesh.count(name), *cut)) for key in ("errors", "resets"))


def wait_for_failures(mesh, name, errors, resets):
    wait_for(lambda: count_failures(mesh, name) == (errors, resets), f"{errors} errors and {resets} resets")


def send_request(mesh, name):
    return mesh.caller.read(f"/request?key={mesh.get_key(name)}")


@pytest.mark.parametrize("is_half_closed", [False, True])
@pytest.mark.parametrize("who", ["client", "server"])
def test_difference_reset_arrives_as_normal_end_and_is_counted(mesh, server, who, is_half_closed):
    name = f"reset-{who}-{int(is_half_closed)}"
    for port, ending in ((server.port, "ConnectionResetError"), (mesh.expose(name, "tcp", eks=server.port), "end")):
        resetting, other = server.open_pair(port)[:: 1 if who == "client" else -1]
        if is_half_closed:
            other.shutdown(socket.SHUT_WR)
            assert receive(resetting) == NOTHING
        resetting.sendall(b"last words")
        reset(resetting)
        assert receive(other) == describe(b"last words", ending)
    wait_for_failures(mesh, name, 0, 1)


def test_difference_lost_gateway_ends_connection_normally_and_is_counted(mesh, server):
    ends = server.open_pair(mesh.expose("gateway", "tcp", eks=server.port))
    mesh.links["eks"].kill()
    try:
        assert [receive(each) for each in ends] == [NOTHING, NOTHING]
        for each in ends:
            each.close()
        wait_for_failures(mesh, "gateway", 1, 1)
    finally:
        mesh.links["eks"].start()


def test_difference_refusal_arrives_as_normal_end_and_is_counted(mesh, server):
    port = mesh.expose("refusing", "tcp", eks=reserve_port())
    with server.connect(port) as client:
        assert receive(client) == NOTHING
    wait_for(lambda: count_failures(mesh, "refusing")[0] == 1, "an error")
    assert "Connection_refused" in send_request(mesh, "refusing")["error"]


def test_agent_tests_the_path_of_applications(mesh, server):
    mesh.expose("tested", "tcp", eks=server.port)
    assert send_request(mesh, "tested")["error"] == ""
    assert mesh.count("tested")["requests"] == 1


def test_denied_caller_reaches_no_server_but_keeps_open_connections(mesh, server):
    port = mesh.expose("denied", "tcp", eks=server.port)
    pair = server.open_pair(port)
    mesh.intentions = [(get_identity(CALLER), "deny"), ("*", "allow")]
    try:
        mesh.apply()
        mesh.wait_for_states("denied", eks="denied")
        assert receive(server.connect(port)) == NOTHING
        assert not select.select([server.socket], [], [], 0)[0]
        wait_for_failures(mesh, "denied", 1, 0)
        assert_open(*pair)
    finally:
        mesh.intentions = [("*", "allow")]
        mesh.apply()


def greet(mesh, server, place, alpn):
    """Connect to the serving proxy with a namespace's certificate. Return what arrives from a server that greets."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.load_verify_locations(cadata=mesh.authority.pem)
    context.set_alpn_protocols([alpn, ANY_TCP_PORT])
    if place:
        file = mesh.caller.folder / "other.pem"
        file.write_text("".join(mesh.authority.issue(place).values()))
        context.load_cert_chain(file)
    plain = server.connect(mesh.server().ports["MESH_PORT"])
    with suppress(OSError), context.wrap_socket(plain, do_handshake_on_connect=False) as client:
        client.setblocking(False)  # noqa: FBT003 - the only form
        with suppress(ssl.SSLWantReadError):
            client.do_handshake()  # only the first message, so that the server greets before the proxy knows the caller
        if server.socket in select.select([server.socket, client], [], [], WAIT_S)[0]:
            server.accept().sendall(b"secret")
        client.settimeout(WAIT_S)
        client.do_handshake()
        return client.recv(100)
    return b""


@pytest.mark.parametrize(
    ("place", "allowed", "expected"),
    [
        (CALLER, [("*", "allow")], b"secret"),
        (Place("aks", "other"), [("*", "allow")], b""),
        (None, [("*", "allow")], b""),
        (CALLER, [], b""),
        (Place("aks", "other"), [], b""),
    ],
    ids=["caller", "other namespace", "no certificate", "caller while none is allowed", "other while none is allowed"],
)
def test_only_allowed_certificate_gets_greeting(mesh, server, place, allowed, expected):
    mesh.expose("greeting", "tcp", eks=server.port)
    mesh.intentions = allowed
    try:
        mesh.apply()
        alpn = get_alpn(mesh.get_key("greeting"), get_identity(CALLER))
        assert greet(mesh, server, place, alpn) == expected
    finally:
        mesh.intentions = [("*", "allow")]
        mesh.apply()


def test_open_connection_survives_changes_of_configuration(mesh, server):
    port = mesh.expose("steady", "tcp", eks=server.port)
    pair = server.open_pair(port)
    mesh.expose("another", "tcp", eks=server.port)
    for place, pod in mesh.pods.items():
        pod.tell(leaf=mesh.authority.issue(place))
    mesh.rules["drained"] = {"steady": ["eks"]}
    mesh.apply()
    assert receive(server.connect(port)) == NOTHING
    assert mesh.caller.read()["open"] == {f"to.{mesh.get_key('steady')}.eks": 1}
    assert mesh.server().read()["open"] == {f"app.{mesh.get_key('steady')}": 1}
    mesh.rules["drained"] = {}
    mesh.apply()
    mesh.wait_for_states("steady", eks="ready")
    server.open_pair(port)
    assert_open(*pair)


def test_proxies_have_no_idle_timeout(mesh, server):
    mesh.expose("idle", "tcp", eks=server.port)
    for pod in mesh.pods.values():
        listeners = json.loads((pod.folder / "listeners.json").read_text())["resources"]
        filters = [each for one in listeners for chain in one["filter_chains"] for each in chain.get("filters", ())]
        assert {each["typed_config"]["idle_timeout"] for each in filters if each["name"] == "tcp"} == {"0s"}


def test_limit_refuses_only_further_connections_of_one_caller(tmp_path, server):
    other = Place("aks", "other")
    with Mesh(tmp_path, callers=(CALLER, other), connections=5) as mesh:
        port = mesh.expose("full", "tcp", eks=server.port)
        free = mesh.expose("free", "tcp", eks=server.port)
        pairs = [server.open_pair(port) for _ in range(5)]
        assert receive(server.connect(port)) == NOTHING
        server.open_pair(free)
        for pair in pairs:
            assert_open(*pair)
        limit = f"to.{mesh.get_key('full')}.eks"
        wait_for(lambda: mesh.caller.read()["reached_limits"] == [limit], "the report of the limit")
        wait_for_failures(mesh, "full", 1, 0)
        mesh.exposures["full"] = replace(mesh.exposures["full"], callers=(CALLER, other))
        mesh.apply()
        wait_for(lambda: mesh.pods[other].read()["imports"][mesh.get_key("full")]["eks"]["weight"], "the route")
        mesh.apply()
        server.open_pair(mesh.get_port(other, "full"))
        assert send_request(mesh, "full")["error"] == CLOSED
