"""Test the Envoy settings of ``meshkit failover`` on a real Envoy, also where Consul is too old to apply them."""

from __future__ import annotations

import socket
import threading
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import local_envoy
import pytest
from ports import reserve_port

from meshkit.base.kubernetes import merge_values
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import failover_entries
from meshkit.services.expose.pod.envoy_parts import create_address, create_extension


class Handler(BaseHTTPRequestHandler):
    """Answer with the status in the path, and with the ports of both ends of the connection."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.send_response_only(int(self.path[1:]))
        self.send_header("Server-Port", self.server.server_port)
        self.send_header("Client-Port", self.client_address[1])
        self.send_header("Content-Length", 0)
        self.end_headers()


@contextmanager
def serve(port=0):
    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def refuse():
    yield reserve_port()


@contextmanager
def ignore():
    """Yield a port that ignores SYNs as a cut link does, because its queue is full."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        yield full.getsockname()[1]


def create_target(name, port, services):
    """Return a cluster like Consul's for a failover target, after the extensions in meshkit's proxy-defaults."""
    hosts = [{"endpoint": {"address": create_address("127.0.0.1", port)}}]
    cluster = {
        "name": name,
        "outlier_detection": {},
        "common_lb_config": {"healthy_panic_threshold": {}},
        "load_assignment": {"cluster_name": name, "endpoints": [{"lb_endpoints": hosts}]},
    }
    for extension in failover_entries.with_services(None, services, renews=True)["EnvoyExtensions"]:
        for patch in extension["Arguments"]["Patches"]:
            value = patch["Value"]
            for key in reversed(patch["Path"].strip("/").split("/")):
                value = {key: value}
            cluster = merge_values(cluster, value)
    return cluster


@pytest.fixture
def start_sidecar(tmp_path):
    """Return a function that starts Envoy with two targets. It returns a function that sends a request."""

    def start(near, far, services=("api",)):
        port = reserve_port()
        host = {"name": "api", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "api"}}]}
        manager = create_extension(
            "http",
            "filters.network.http_connection_manager.v3.HttpConnectionManager",
            stat_prefix="api",
            route_config={"virtual_hosts": [host]},
            http_filters=[create_extension("router", "filters.http.router.v3.Router")],
        )
        both = create_extension("both", "clusters.aggregate.v3.ClusterConfig", clusters=["near", "far"])
        resources = {
            "listeners": [{"address": create_address("127.0.0.1", port), "filter_chains": [{"filters": [manager]}]}],
            "clusters": [
                {"name": "api", "lb_policy": "CLUSTER_PROVIDED", "cluster_type": both},
                create_target("near", near, services),
                create_target("far", far, services),
            ],
        }
        stack.enter_context(local_envoy.run(tmp_path, {"static_resources": resources}))

        def call(status=200, header="Server-Port"):
            with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
                connection.request("GET", f"/{status}")
                return int(connection.getresponse().getheader(header, "0"))

        return call

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize("outage", [refuse, ignore])
def test_requests_leave_unreachable_datacenter(start_sidecar, outage):
    with serve() as far, outage() as near:
        call = start_sidecar(near, far)
        assert [call(), call()] == [0, 0]
        wait_until(lambda: call() == far, 20, "the failover")


def test_requests_stay_without_the_settings(start_sidecar):
    with serve() as far, refuse() as near:
        call = start_sidecar(near, far, services=())
        assert {call() for _ in range(50)} == {0}


def test_errors_of_application_cause_no_failover(start_sidecar):
    with serve() as far, serve() as near:
        call = start_sidecar(near, far)
        assert {call(503) for _ in range(50)} == {near}


@pytest.mark.long
def test_connection_is_renewed_without_failure(start_sidecar):
    with serve() as far, serve() as near:
        call = start_sidecar(near, far)
        ports = [call(header="Client-Port")]

        def is_renewed():
            ports.append(call(header="Client-Port"))
            return ports[-1] != ports[0]

        wait_until(is_renewed, 120, "a new connection")
        assert ports.count(ports[0]) > 1
        assert 0 not in ports
