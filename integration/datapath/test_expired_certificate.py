"""With an expired certificate, a proxy serves its own namespace with all checks, and no other namespace."""

import socket
import ssl
from contextlib import closing
from datetime import timedelta
from http.client import HTTPConnection

import pytest
from datapath import http_programs, jwts
from datapath.http2_wire import head, open_session
from datapath.mesh import CALLER, Authority, Mesh, wait_for
from datapath.sockets import WAIT_S, Server, assert_open, call
from ports import reserve_port

from meshkit.base.model.exposure import ExposedPort, Member, Place

EXPIRED = timedelta(minutes=-1)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    with Mesh(tmp_path_factory.mktemp("mesh")) as made:
        made.caller.tell(leaf=made.authority.issue(CALLER, EXPIRED))
        yield made


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    with http_programs.run_python(tmp_path_factory.mktemp("web")) as port:
        yield port


@pytest.fixture(scope="module")
def local(mesh, web):
    return mesh.expose("web", "http", aks=web)


def get(port, path="/", **headers):
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as connection:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def test_grpc_port_works(mesh, tmp_path):
    with http_programs.run_nginx(tmp_path, "return 200;", listen="http2") as target:
        port = mesh.expose("rpc", "grpc", aks=target)
        with open_session(port) as session:
            number = session.start(head("GET", "/"))
            session.send(number, b"")
            assert dict(session.finish(number)["blocks"][0])[":status"] == "200"


def test_member_works_and_keeps_connection_when_certificate_changes(mesh):
    with Server() as server:
        port = reserve_port()
        options = {
            "headless": True,
            "members": (Member("db-0", (port,)),),
            "ports": (ExposedPort("", server.port, "tcp", 0),),
        }
        mesh.expose("db", "tcp", options, aks=server.port)
        pair = server.open_pair(port)
        mesh.caller.tell(leaf=mesh.authority.issue(CALLER, EXPIRED))
        mesh.apply()
        assert_open(*pair)


def test_jwt_is_still_required(mesh, web):
    jwt, token = jwts.create()
    port = mesh.expose("guarded", "http", {"jwt": jwt}, aks=web)
    statuses = [get(port, authorization=f"Bearer {each}")[0] for each in (token, jwts.create()[1])]
    assert (get(port)[0], statuses) == (401, [200, 401])


def test_http_and_tcp_work_until_intention_denies(mesh, local):
    with Server() as server:
        port = mesh.expose("plain", "tcp", aks=server.port)
        server.open_pair(port)
        assert get(local)[0] == 200
        mesh.intentions = [("*", "deny")]
        try:
            mesh.apply()
            assert (get(local)[0], call(port).ending) == (403, "ConnectionResetError")
        finally:
            mesh.intentions = [("*", "allow")]
            mesh.apply()


@pytest.mark.usefixtures("local")
def test_only_local_port_accepts_expired_certificate_and_only_its_own(mesh, tmp_path):
    def is_accepted(port, leaf):
        (tmp_path / "leaf.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        context.load_cert_chain(tmp_path / "leaf.pem")
        try:
            with context.wrap_socket(socket.create_connection(("127.0.0.1", mesh.caller.ports[port]), WAIT_S)) as tls:
                tls.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
                return bool(tls.recv(1))
        except (ssl.SSLError, ConnectionError):
            return False

    assert is_accepted("LOCAL_PORT", mesh.authority.issue(CALLER, EXPIRED))
    assert not is_accepted("LOCAL_PORT", mesh.authority.issue(Place("aks", "other")))
    assert not is_accepted("LOCAL_PORT", Authority().issue(CALLER))
    assert is_accepted("MESH_PORT", mesh.authority.issue(CALLER))
    assert not is_accepted("MESH_PORT", mesh.authority.issue(CALLER, EXPIRED))


@pytest.mark.parametrize("datacenter", ["aks", "eks"])
def test_remote_path_is_reported_as_down_until_renewal(tmp_path, web, datacenter):
    with Mesh(tmp_path) as mesh:
        pod = mesh.server(datacenter)
        pod.tell(leaf=mesh.authority.issue(pod.place, EXPIRED))
        port = mesh.expose("far", "http", state="unreachable", eks=web)
        agent = mesh.caller.ports["AGENT_PORT"]
        wait_for(lambda: get(agent, "/ready")[0] == 200, "a ready proxy")
        assert get(port)[0] == 503
        reason = "proxies_certificate_expired" if pod is mesh.caller else "proxies_no_response"
        assert f'reason="{reason}"' in get(agent, "/metrics")[1]

        pod.tell(leaf=mesh.authority.issue(pod.place))
        mesh.wait_for_states("far", eks="ready")
        assert get(port)[0] == 200
