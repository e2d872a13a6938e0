"""Test what a denial does to the open HTTP streams of an exposure. datapath/test_tcp_failures.py covers TCP."""

from contextlib import closing
from dataclasses import replace

import pytest
from datapath.http2_wire import OK, Http2Server, head, open_session
from datapath.http_differences import UPGRADE
from datapath.http_wire import Peer, connect, find_error, request, response
from datapath.mesh import CALLER, NAMESPACE, Mesh
from datapath.sockets import Server

from meshkit.base.model.exposure import Place
from meshkit.services.expose.planning.site_configs import get_identity

OTHER = Place("aks", "other")
DOWNLOAD = response("200 OK", "Content-Length: 2", body=None)


@pytest.fixture(scope="module")
def shared_mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh"), callers=(CALLER, OTHER)) as made:
        yield made


@pytest.fixture
def mesh(shared_mesh):
    shared_mesh.intentions = [("*", "allow")]
    shared_mesh.exposures.clear()
    return shared_mesh


def expose(mesh, name, protocol, target):
    """Return the ports of the caller that the tests deny, and of another one."""
    return mesh.expose(name, protocol, {"callers": (CALLER, OTHER)}, eks=target), mesh.get_port(OTHER, name)


def deny(mesh, _name):
    mesh.intentions = [(get_identity(CALLER), "deny"), ("*", "allow")]
    mesh.apply()


def remove_caller(mesh, name):
    """Change only the serving proxy, as if the calling one were behind."""
    mesh.exposures[name] = replace(mesh.exposures[name], callers=(OTHER,))
    place = Place("eks", NAMESPACE)
    mesh.pods[place].tell(config=mesh._create_config(place))


def start_stream(server, client, sent, answer):
    """Return the server's end of a request whose response has begun."""
    client.send(sent)
    application = server.enter_context(closing(Peer(server.accept())))
    application.read_head()
    application.send(answer + b"a")
    client.read_head()
    assert client.read_exactly(1) == b"a"
    return application


@pytest.mark.parametrize(
    ("sent", "answer"),
    [
        (request(), DOWNLOAD),
        (
            request("GET /", UPGRADE, "Upgrade: websocket"),
            response("101 Switching", UPGRADE, "Upgrade: websocket", body=None),
        ),
    ],
    ids=["download", "websocket"],
)
def test_denial_ends_only_the_callers_http1_stream_and_refuses_its_next_request(mesh, sent, answer):
    with Server() as server:
        port, other_port = expose(mesh, "web", "http", server.port)
        with connect(port) as client, connect(other_port) as other:
            application = start_stream(server, client, sent, answer)
            other_application = start_stream(server, other, sent, answer)

            deny(mesh, "web")

            assert (client.file.read(), application.file.read()) == (b"", b"")
            other_application.send(b"b")
            assert other.read_exactly(1) == b"b"
        with connect(port) as client:
            client.send(request())
            assert find_error(client.read("GET")).startswith("403 destination rbac_access_denied")


def test_removed_caller_loses_its_stream(mesh):
    with Server() as server, connect(expose(mesh, "removed", "http", server.port)[0]) as client:
        application = start_stream(server, client, request(), DOWNLOAD)

        remove_caller(mesh, "removed")

        assert (client.file.read(), application.file.read()) == (b"", b"")


def test_denial_resets_http2_stream_and_refuses_requests_until_it_ends(mesh):
    def script(session, number):
        session.send(number, OK, ends=False)
        return session.finish(number)["end"].split()[0]

    def start(session):
        number = session.start(head("POST"))
        session.wait(lambda: session.streams[number].blocks)
        return number, dict(session.streams[number].blocks[0])[":status"]

    with closing(Http2Server()) as server, open_session(expose(mesh, "two", "http2", server.port)[0]) as session:
        server.script = script
        number, _ = start(session)

        deny(mesh, "two")

        assert session.finish(number)["end"] == "reset 2"
        assert server.take_results() == ["reset"]
        assert start(session)[1] == "403"
        mesh.intentions = [("*", "allow")]
        mesh.apply()
        assert start(session)[1] == "200"
