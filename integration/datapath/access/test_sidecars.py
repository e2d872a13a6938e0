"""Test when Consul's own sidecars apply a denial, and the startup probe that keeps old intentions from them."""

import json
import socket
import ssl
import subprocess
from contextlib import contextmanager, suppress

import local_envoy
import pytest
from datapath.access.servers import TOKEN, WAIT_S, Consul, wait_for
from datapath.mesh import read_json
from ports import reserve_port

from meshkit.lab import toolchain

pytestmark = pytest.mark.lab  # for its Consul


class Sidecar:
    """The sidecar of the service shop, and a client with the certificate of web."""

    def __init__(self, server, application):
        self._folder = server.folder
        self._port = reserve_port()
        self.admin_port = reserve_port()
        proxy = {"DestinationServiceName": "shop", "LocalServicePort": application}
        service = {"Kind": "connect-proxy", "Service": "sidecar", "Address": "127.0.0.1", "Port": self._port}
        entry = {"Node": "pod", "Address": "127.0.0.1", "Service": service | {"Proxy": proxy}}
        server.request("PUT", "/v1/catalog/register", entry)
        command = [str(toolchain.tool("consul")), "connect", "envoy", "-bootstrap", "-proxy-id=sidecar"]
        command += ["-node-name=pod", f"-admin-bind=127.0.0.1:{self.admin_port}", f"-ca-file={server.ca_file}"]
        command += [f"-http-addr=https://{server.address}", f"-grpc-addr=http://127.0.0.1:{server.ports['grpc']}"]
        self._bootstrap = json.loads(subprocess.check_output(command, env={"CONSUL_HTTP_TOKEN": TOKEN}))
        self._bootstrap["static_resources"]["clusters"][0].pop("transport_socket", None)
        leaf = server.request("GET", "/v1/agent/connect/ca/leaf/web")
        (self._folder / "web.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.verify_mode = ssl.CERT_NONE
        self._tls.load_cert_chain(self._folder / "web.pem")

    @contextmanager
    def run(self, *options):
        with local_envoy.run(self._folder, self._bootstrap, *options):
            yield

    def connect(self):
        return self._tls.wrap_socket(socket.create_connection(("127.0.0.1", self._port), WAIT_S))

    def admits(self):
        with self.connect() as connection:
            return is_answered(connection)


def is_answered(connection):
    with suppress(ConnectionError, ssl.SSLError):
        connection.sendall(b"GET / HTTP/1.1\r\nHost: shop\r\n\r\n")
        return connection.recv(4096).startswith(b"HTTP/1.1 204")
    return False


def write_slow_denial(server):
    server.write_intention("web", "shop", "allow")
    server.slow_down_replay()
    server.write_intention("web", "shop", "deny")


def test_sidecar_gets_no_old_intention_from_single_server(primary, application):
    """A server configures no sidecar without a certificate, and signs only after the replay."""
    sidecar = Sidecar(primary, application)
    write_slow_denial(primary)
    primary.restart()
    primary.wait_for_action("shop", "allow")
    answers = []
    with sidecar.run():
        wait_for(lambda: answers.append(sidecar.admits()) or answers, "the sidecar's listener")
    assert answers == [False]


def test_sidecar_in_secondary_admits_denied_caller_while_primary_replays(primary, secondary, application):
    """The threat model names this limit of Consul."""
    sidecar = Sidecar(secondary, application)
    write_slow_denial(primary)
    with sidecar.run():
        wait_for(lambda: not sidecar.admits(), "the denial")
        primary.restart()
        wait_for(sidecar.admits, "the old permission")
        wait_for(primary.passes_startup_probe, "the startup probe")
        assert primary.read_action("shop") == "deny"
        wait_for(lambda: not sidecar.admits(), "the denial after the replay")


def test_follower_sends_old_intention_only_before_startup_probe_passes(primary, application, tmp_path):
    leader = f"127.0.0.1:{primary.ports['serf_lan']}"
    settings = {"bootstrap_expect": 0, "retry_join": [leader]}
    primary.request("PUT", "/v1/operator/autopilot/configuration", {"ServerStabilizationTime": "1h"})  # no elections
    with Consul(tmp_path / "follower", "aks", **settings) as follower:
        wait_for(follower.passes_startup_probe, "the follower")
        sidecar = Sidecar(follower, application)
        write_slow_denial(primary)
        follower.restart()
        follower.wait_for_action("shop", "allow")
        with sidecar.run():
            wait_for(sidecar.admits, "the old permission")
        wait_for(follower.passes_startup_probe, "the startup probe")
        assert follower.read_action("shop") == "deny"


def test_startup_probe_needs_no_primary(primary, secondary):
    primary.close()
    for is_emptied in (False, True):
        secondary.restart(is_emptied=is_emptied)
        wait_for(secondary.passes_startup_probe, "the startup probe")


@pytest.mark.parametrize("protocol", ["tcp", "http"])
def test_denial_ends_open_connection_after_drain_time(primary, application, protocol):
    primary.request("PUT", "/v1/config", {"Kind": "service-defaults", "Name": "shop", "Protocol": protocol})
    sidecar = Sidecar(primary, application)

    @contextmanager
    def open_and_deny(*options):
        primary.write_intention("web", "shop", "allow")
        with sidecar.run(*options):
            wait_for(sidecar.admits, "the permission")
            with sidecar.connect() as connection:
                assert is_answered(connection)
                primary.write_intention("web", "shop", "deny")
                wait_for(lambda: not sidecar.admits(), "the denial")
                yield connection

    with open_and_deny() as connection:
        assert is_answered(connection)
        assert read_json(sidecar.admin_port, "/server_info")["command_line_options"]["drain_time"] == "600s"
    with open_and_deny("--drain-time-s", "1") as connection:
        assert connection.recv(1) == b""
