"""Test that a site returns without a command, and that callers use another site meanwhile."""

import signal
import socket

import pytest
from datapath.mesh import wait_for
from datapath.sockets import RESET, Server, receive
from ports import reserve_port
from sites.loopback_hub import Hub

REFUSED = "Connection refused"


@pytest.fixture
def hub(tmp_path):
    with Hub(tmp_path) as made:
        yield made


@pytest.fixture
def server():
    with Server() as made:
        yield made


def is_listening(port):
    with socket.socket() as client:
        return client.connect_ex(("127.0.0.1", port)) == 0


def test_site_returns_after_a_restart_of_the_junction(hub, server):
    hub.join("shed", f"--offer=app={server.port}")
    ports = hub.expose_to("api", server.port, "shed"), hub.serve("shed", "app", server)
    pairs = [server.open_pair(port) for port in ports]
    hub.junction.stop(signal.SIGTERM)
    assert {receive(end).ending for pair in pairs for end in pair} == {RESET}
    hub.junction.start()
    hub.apply()
    hub.wait_for_state("shed", "online")
    hub.wait_for_offer("shed", "app")
    for port in ports:
        server.open_pair(port)


def test_site_that_starts_late_gets_all_changes(hub, server):
    path = hub.add("shed")
    port = hub.expose_to("api", server.port, "shed")
    hub.gateway.stop()
    site = hub.run(path)
    site.wait_for_text(f"{REFUSED}; trying again")
    hub.gateway.start()
    hub.wait_for_state("shed", "online")
    server.open_pair(port)
    assert site.log.read_text().count("trying again") == 1
    assert site.stop(signal.SIGTERM) == 0


def test_site_learns_a_new_address_of_its_hub_through_another_gateway(hub):
    hub.gateways.append(reserve_port())
    hub.start_gateway(hub.gateways[1])
    path = hub.add("shed")
    hub.gateway.stop()
    hub.gateways[0] = reserve_port()
    hub.start_gateway(hub.gateways[0])
    hub.apply()
    hub.run(path).wait_for_text(f"connected to eks through the gateway at 127.0.0.1:{hub.gateways[0]}")


def test_callers_use_the_second_site_while_the_first_cannot_serve(hub):
    first_port = reserve_port()
    with Server() as second:
        site = hub.join("first", f"--offer=app={first_port}")
        hub.join("second", f"--offer=app={second.port}")
        port = hub.expose_from("app", "first", "second")
        second.accept().close()
        hub.wait_for_offer("first", "app", REFUSED)
        hub.wait_for_offer("second", "app")
        second.open_pair(port)
        with Server(first_port) as first:
            first.accept().close()
            hub.wait_for_offer("first", "app")
            first.open_pair(port)
            site.send(signal.SIGSTOP)
            assert hub.ask(query={"sites": "first"})["sites"]["first"]["state"] == "offline"
            hub.apply()
            second.open_pair(port)


def test_junction_stops_listening_after_a_refusal(hub):
    with Server() as server:
        hub.join("shed", f"--offer=app={server.port}")
        port = hub.serve("shed", "app", server)
    wait_for(lambda: not is_listening(port), "the end of the junction's listener")
    assert hub.read("shed")["report"]["offers"]["app"]["failure"] == REFUSED


def test_requested_test_finds_an_application_that_has_ended_without_traffic(hub):
    with Server() as server:
        hub.join("shed", f"--offer=app={server.port}")
        hub.serve("shed", "app", server)
    status = hub.ask(query={"sites": "shed", "keys": "app.80"})["sites"]["shed"]
    assert (status["state"], status["report"]["offers"]["app"]["failure"]) == ("online", REFUSED)


def test_connections_without_a_request_never_reach_the_site(hub, server):
    hub.join("shed", f"--offer=app={server.port}")
    port = hub.serve("shed", "app", server, protocol="http")
    assert is_listening(port)
    server.connect(port).sendall(b"GET")
    wait_for(lambda: hub.read("shed")["offered"]["app.80"]["requests"], "the request")
    assert server.accept().recv(3) == b"GET"
    assert not server.has_new_connection()


def test_second_process_with_the_same_file_waits_for_the_end_of_the_first(hub):
    path = hub.add("shed")
    first = hub.run(path)
    hub.wait_for_state("shed", "online")
    second = hub.run(path)
    second.wait_for_text("another process is connected with the same file")
    assert "lost the connection" not in first.log.read_text()
    first.stop()
    second.wait_for_text("connected to eks")


def test_taken_port_is_reported_and_used_once_it_is_free(hub, server):
    taken = reserve_port()
    with Server(taken):
        hub.join("shed", f"--listen=api={taken}")
        hub.expose_to("api", server.port, "shed")
        assert hub.read("shed")["report"]["listeners"][f"api.{server.port}"]["failure"] == "Address already in use"
    wait_for(lambda: not hub.read("shed")["report"]["listeners"][f"api.{server.port}"]["failure"], "the listener")
    server.open_pair(taken)


def test_site_works_through_an_http_proxy_with_a_password(hub, server, tmp_path):
    port = reserve_port()
    config = tmp_path / "tinyproxy.conf"
    config.write_text(f"Port {port}\nListen 127.0.0.1\nBasicAuth shed example-password\n")
    proxy = hub.start("proxy", "sh", "-c", f"exec tinyproxy -d -c {config} >&2")
    wait_for(lambda: is_listening(port), "tinyproxy")
    direct = {"NO_PROXY": "", "no_proxy": "", "https_proxy": f"http://shed:wrong-password@127.0.0.1:{port}"}
    refused = hub.run(hub.add("refused"), **direct)
    refused.wait_for_text("the HTTP proxy: Tunnel connection failed: 40")
    assert "wrong-password" not in refused.log.read_text()
    proxied = direct | {"https_proxy": f"http://shed:example-password@127.0.0.1:{port}"}
    site = hub.join("shed", f"--offer=app={server.port}", **proxied)
    server.open_pair(hub.expose_to("api", server.port, "shed"))
    server.open_pair(hub.serve("shed", "app", server))
    proxy.stop()
    site.wait_for_text("lost the connection")
