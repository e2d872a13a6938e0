"""Run the light chart's gateway configuration in a real Envoy on loopback, with clusters named like Consul's."""

from __future__ import annotations

import hashlib
import json
import socket
import ssl
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

import local_envoy
import pytest
from datapath import sockets
from ports import reserve_port

from charts import rendering
from linux_only import require_programs
from meshkit.base.kubernetes import merge_values
from meshkit.lab import lab_images, toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.config_entries import GATEWAY_LIMITS
from meshkit.mesh.federation.install import gateway_handover

WEB, REMOTE = "web.default.aks.internal.td.consul", "eks.internal.td.consul"
ROUTES = {
    WEB: WEB,
    f"v1.{WEB}": f"v1.{WEB}",
    f"web.default.{REMOTE}": REMOTE,
    f"v1.internal.default.{REMOTE}": REMOTE,
    "server.default.new-aks.internal.td.consul": "new-aks.internal.td.consul",
    "consul-server-0.server.aks.consul": "consul-server-0.server.aks.consul",
    "consul-server-0.server.eks.consul": "server.eks.consul",
    "server.aks.consul": "server.aks.consul",  # a secondary that joins knows no server yet
    "server.eks.consul": "server.eks.consul",
}
"""The cluster for each SNI in datacenter aks, as in the listener of Consul's agent/xds/listeners.go."""


@dataclass(frozen=True)
class Gateway:
    """An Envoy whose clusters all lead to the socket ``upstream``."""

    port: int
    admin: int
    upstream: socket.socket

    def read(self, path, data=None):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin}{path}", data, timeout=30) as response:
            return response.read().decode()

    def count_connections(self):
        counters = envoy_admin.parse_counters(self.read(envoy_admin.STATS))
        return {name: counters[f"cluster.{name}.upstream_cx_total"] for name in ROUTES.values()}

    def describe_refusals(self):
        counters = envoy_admin.parse_counters(self.read(envoy_admin.REFUSAL_STATS))
        return list(envoy_admin.describe_refusals(counters, json.loads(self.read(envoy_admin.CLUSTERS))))

    def connect(self, sni):
        """Return a connection that has sent a ClientHello."""
        hello = ssl.MemoryBIO()
        with suppress(ssl.SSLWantReadError):
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), hello, server_hostname=sni).do_handshake()
        client = socket.create_connection(("127.0.0.1", self.port), timeout=30)
        with suppress(ConnectionError):
            client.sendall(hello.read())
        return client

    def expect_refusal(self, sni):
        with self.connect(sni) as client, suppress(ConnectionResetError):
            assert client.recv(1) == b""


@contextmanager
def start(folder, memory_bytes=4 << 30, image=lab_images.ENVOY, program=None):
    def locate(port):
        return {"address": {"socket_address": {"address": "127.0.0.1", "port_value": port}}}

    values = merge_values(rendering.meshkit_values("consul"), {"global": {"imageEnvoy": image}})
    manifests = rendering.render("consul", values)
    pod = rendering.find(manifests, "Deployment", "consul-mesh-gateway")["spec"]["template"]["spec"]
    with socket.create_server(("127.0.0.1", 0)) as upstream:
        upstream.settimeout(30)
        gateway = Gateway(reserve_port(), reserve_port(), upstream)
        overlay = pod["containers"][0]["args"][-1].replace("$(MEMORY_LIMIT)", str(memory_bytes))
        overlay = overlay.replace(": 0.0.0.0", ": 127.0.0.1").replace(": 8443", f": {gateway.port}")
        endpoints = [{"lb_endpoints": [{"endpoint": locate(upstream.getsockname()[1])}]}]
        clusters = [
            {"name": name, "load_assignment": {"cluster_name": name, "endpoints": endpoints}}
            for name in set(ROUTES.values())
        ]
        bootstrap = {"admin": locate(gateway.admin), "static_resources": {"clusters": clusters}}
        with local_envoy.run(folder, bootstrap, "--config-yaml", overlay, program=program):
            yield gateway


@pytest.fixture(params=["default Envoy", "older Envoy"])
def gateway(tmp_path, request):
    """Yield a gateway. Federations with Consul 1.22 have the older Envoy."""
    options = {"image": lab_images.OLDER_ENVOY, "program": toolchain.envoy()} if request.param == "older Envoy" else {}
    with start(tmp_path, **options) as started:
        yield started
    assert "envoy bug" not in (tmp_path / "envoy.log").read_text()


def test_data_before_reset_of_upstream_arrives(gateway):
    with gateway.connect(WEB) as client, gateway.upstream.accept()[0] as server:
        server.recv(1)
        server.sendall(b"last words")
        sockets.reset(server)
        assert sockets.receive(client) == sockets.describe(b"last words")


def test_sni_selects_cluster_of_consul(gateway):
    expected = gateway.count_connections()
    for sni, cluster in ROUTES.items():
        expected[cluster] += 1
        with gateway.connect(sni), gateway.upstream.accept()[0]:
            assert gateway.count_connections() == expected, sni


def test_unknown_sni_is_closed_and_counted_for_replacements(gateway):
    unknown = ("meshkit-check-1.server.aks.consul", "web.default.gke.internal.td.consul", f"x{WEB}", "example.com")
    for sni in unknown:
        gateway.expect_refusal(sni)
    assert gateway_handover.COUNTER.findall(gateway.read(gateway_handover.STATS)) == [str(len(unknown))]
    assert not any(gateway.count_connections().values())


def test_paused_transfers_arrive_whole_in_both_directions(gateway):
    data = hashlib.shake_256(b"").digest(20_000_000)
    with gateway.connect(WEB) as client, gateway.upstream.accept()[0] as server, ThreadPoolExecutor(1) as pool:
        server.settimeout(30)
        hello = server.recv(5, socket.MSG_WAITALL)
        server.recv(int.from_bytes(hello[3:]), socket.MSG_WAITALL)
        for sender, receiver in ((server, client), (client, server)):
            before = count_pauses(gateway)
            sent = pool.submit(send_and_finish, sender, data)
            wait_until(lambda before=before: count_pauses(gateway) > before, 30, "full buffers")
            with receiver.makefile("rb") as reader:
                assert hashlib.sha256(reader.read()).digest() == hashlib.sha256(data).digest()
            sent.result()


def send_and_finish(sender, data):
    sender.sendall(data)
    sender.shutdown(socket.SHUT_WR)


def count_pauses(gateway):
    return sum(
        envoy_admin.parse_counters(gateway.read("/stats?format=json&filter=flow_control_paused_reading")).values()
    )


def has_keepalive(peer):
    """Return whether the other end of a connection has a keepalive timer."""
    command = ["ss", "-Htno", f"dport = :{peer.getsockname()[1]} and sport = :{peer.getpeername()[1]}"]
    return "keepalive" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_both_sides_of_connection_have_keepalives(gateway):
    with gateway.connect(WEB) as client, gateway.upstream.accept()[0] as server:
        wait_until(lambda: has_keepalive(client) and has_keepalive(server), 30, "the timers of Envoy's sockets")


def test_refusal_names_limit_and_spares_other_clusters(gateway):
    for name in (WEB, REMOTE):
        gateway.read(f"/runtime_modify?circuit_breakers.{name}.default.max_connections=1", b"")
    with ExitStack() as stack:
        for sni in (WEB, f"web.default.{REMOTE}"):
            stack.enter_context(gateway.connect(sni))
            stack.enter_context(gateway.upstream.accept()[0])
            gateway.expect_refusal(sni)
        with gateway.connect("consul-server-0.server.eks.consul"), gateway.upstream.accept()[0]:
            assert sorted(gateway.describe_refusals()) == [
                "refused 1 connections to datacenter eks at its limit MaxConnections, which is 1",
                "refused 1 connections to service web at its limit MaxConnections, which is 1",
            ]


def test_gateway_without_memory_refuses_connections(tmp_path):
    with start(tmp_path, memory_bytes=1 << 20) as gateway:
        wait_until(lambda: ": 100" in gateway.read("/stats?filter=tcp_listener_accept.scale"), 30, "the overload")
        gateway.expect_refusal(WEB)
        wait_until(gateway.describe_refusals, 30, "the counter")  # Envoy counts after it has closed the connection
        assert gateway.describe_refusals() == ["refused 1 connections because Envoy used half of its memory limit"]


def test_script_for_old_consul_raises_only_default_limits(gateway, tmp_path):
    require_programs("curl")

    def read_limits():
        statuses = json.loads(gateway.read(envoy_admin.CLUSTERS))["cluster_statuses"]
        keys = ("max_connections", "max_pending_requests")
        return {each["name"]: [envoy_admin.get_limit(each, key) for key in keys] for each in statuses}

    gateway.read(f"/runtime_modify?circuit_breakers.{WEB}.default.max_connections=7", b"")
    wanted = {name: list(GATEWAY_LIMITS.values()) for name in ROUTES.values()}
    wanted[WEB][0] = 7
    script = (rendering.CHARTS / "consul/files/limits.sh").read_text().replace("19000", str(gateway.admin))
    with subprocess.Popen(["setpriv", "--pdeathsig=KILL", "sh", "-c", script, "limits.sh", str(tmp_path)]) as process:
        try:
            wait_until(lambda: read_limits() == wanted, 60, "the raised limits")
        finally:
            process.kill()
