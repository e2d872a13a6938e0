"""Test the TLS, HTTP and gRPC mechanisms with a real Envoy that requires mesh certificates and enforces intentions.

One listener denies HTTP requests with a 403, and the other closes TCP connections, as sidecars do.
"""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest

from meshkit.lab import toolchain
from meshkit.probes.mechanisms.grpc import GrpcTarget
from meshkit.probes.mechanisms.http import HttpTarget
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import http2_server, responders
from probes.authority import Authority
from probes.once import observe

DOMAIN = "spiffe://b6fc.consul/ns/default/dc"
WEB, FRIEND, STRANGER = f"{DOMAIN}/eks/svc/web", f"{DOMAIN}/aks/svc/api", f"{DOMAIN}/aks/svc/other"
MESH: dict[str, Any] = {"server_name": "web", "verify": "mesh", "spiffe": "/ns/default/dc/eks/svc/web"}
TYPES = "type.googleapis.com/envoy.extensions"


class Sidecar(NamedTuple):
    """Ports of the two listeners, and the certificates of clients."""

    http: int
    stream: int
    resources: ProbeResources


@pytest.fixture(scope="module")
def sidecar(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Sidecar]:
    ca = Authority()
    http, stream = _free_port(), _free_port()
    path = tmp_path_factory.mktemp("sidecar") / "envoy.json"
    argv = [str(toolchain.envoy()), "--config-path", str(path), "--concurrency", "1", "--disable-hot-restart"]
    resources = ProbeResources(identities={"friend": ca.identity(FRIEND), "stranger": ca.identity(STRANGER)})
    serving = http2_server.answer(200, b"\0\0\0\0\2\x08\x01", trailers=[("grpc-status", "0")])
    with responders.tcp(http2_server.serve(serving)) as service:
        path.write_text(json.dumps(_config(ca, http, stream, service)))
        yield from _run(argv, Sidecar(http, stream, resources))
    resources.close()


def _run(argv: list[str], sidecar: Sidecar) -> Iterator[Sidecar]:
    """Run Envoy and wait until it is ready."""
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            said = []
            for line in process.stderr:
                said.append(line)
                if "starting main dispatch loop" in line:
                    break
            else:
                pytest.fail("".join(said))
            yield sidecar
        finally:
            process.kill()


@pytest.mark.parametrize("version", ["1.1", "2"])
@pytest.mark.parametrize(("identity", "reason"), [("friend", "ok"), ("stranger", "denied")])
def test_http_depends_on_intention(sidecar: Sidecar, version: str, identity: str, reason: str) -> None:
    url = f"https://127.0.0.1:{sidecar.http}/"
    sample = observe(HttpTarget(url, version=version, identity=identity, **MESH), resources=sidecar.resources)
    assert sample.reason == reason, sample
    assert set(sample.phases) == {"connect", "tls", "write", "processing", "transfer"}


def test_grpc_depends_on_intention(sidecar: Sidecar) -> None:
    def ask(identity: str) -> Any:
        return observe(
            GrpcTarget("127.0.0.1", sidecar.http, tls=True, identity=identity, **MESH), resources=sidecar.resources
        )

    assert ask("friend").reason == "ok"
    assert ask("stranger").reason == "denied"


@pytest.mark.parametrize(("identity", "reason"), [("friend", "ok"), ("stranger", "denied")])
def test_tcp_depends_on_intention(sidecar: Sidecar, identity: str, reason: str) -> None:
    target = TlsTarget("127.0.0.1", sidecar.stream, greeting="hello", linger_s=2.0, identity=identity, **MESH)
    sample = observe(target, resources=sidecar.resources)
    assert sample.reason == reason, sample
    assert set(sample.phases) == {"connect", "tls"}


@pytest.mark.parametrize("version", ["1.1", "2"])
def test_missing_certificate_causes_alert(sidecar: Sidecar, version: str) -> None:
    url = f"https://127.0.0.1:{sidecar.http}/"
    sample = observe(HttpTarget(url, version=version, verify="none"), resources=sidecar.resources)
    assert sample.reason == "tls_alert"
    assert "certificate_required" in sample.detail


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port: int = free.getsockname()[1]
    return port


def _config(ca: Authority, http: int, stream: int, service: int) -> dict[str, Any]:
    leaf = ca.leaf((), spiffe=WEB)
    rules = {
        "action": "ALLOW",
        "policies": {
            "intention": {
                "permissions": [{"any": True}],
                "principals": [{"authenticated": {"principal_name": {"exact": FRIEND}}}],
            }
        },
    }
    network, filters = f"{TYPES}.filters.network", f"{TYPES}.filters.http"
    manager = {
        "@type": f"{network}.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "http",
        "http_filters": [
            _named("rbac", {"@type": f"{filters}.rbac.v3.RBAC", "rules": rules}),
            _named("router", {"@type": f"{filters}.router.v3.Router"}),
        ],
        "route_config": {"virtual_hosts": [{"name": "web", "domains": ["*"], "routes": _routes()}]},
    }
    tls = {
        "@type": f"{TYPES}.transport_sockets.tls.v3.DownstreamTlsContext",
        "require_client_certificate": True,
        "common_tls_context": {
            "alpn_protocols": ["h2", "http/1.1"],
            "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
            "tls_certificates": [
                {
                    "certificate_chain": {"inline_string": leaf.certificate},
                    "private_key": {"inline_string": leaf.key},
                }
            ],
            "validation_context": {"trusted_ca": {"inline_string": ca.root}},
        },
    }
    denying = {"@type": f"{network}.rbac.v3.RBAC", "stat_prefix": "rbac", "rules": rules}
    echo = {"@type": f"{network}.echo.v3.Echo"}
    return {
        "static_resources": {
            "listeners": [
                _listener(http, tls, [_named("manager", manager)]),
                _listener(stream, tls, [_named("rbac", denying), _named("echo", echo)]),
            ],
            "clusters": [_cluster(service)],
        }
    }


def _routes() -> list[dict[str, Any]]:
    """Return routes that send health checks to the service. Envoy answers all other requests itself."""
    return [
        {"match": {"prefix": "/grpc.health.v1.Health/"}, "route": {"cluster": "service"}},
        {"match": {"prefix": "/"}, "direct_response": {"status": 200, "body": {"inline_string": "hello"}}},
    ]


def _cluster(port: int) -> dict[str, Any]:
    """Return the cluster for the service, which uses HTTP/2."""
    options = {
        "@type": f"{TYPES}.upstreams.http.v3.HttpProtocolOptions",
        "explicit_http_config": {"http2_protocol_options": {}},
    }
    endpoint = {"endpoint": {"address": _address(port)}}
    return {
        "name": "service",
        "load_assignment": {"cluster_name": "service", "endpoints": [{"lb_endpoints": [endpoint]}]},
        "typed_extension_protocol_options": {"envoy.extensions.upstreams.http.v3.HttpProtocolOptions": options},
    }


def _address(port: int) -> dict[str, Any]:
    return {"socket_address": {"address": "127.0.0.1", "port_value": port}}


def _named(name: str, config: dict[str, Any]) -> dict[str, Any]:
    return {"name": name, "typed_config": config}


def _listener(port: int, tls: dict[str, Any], filters: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "address": _address(port),
        "filter_chains": [{"filters": filters, "transport_socket": _named("tls", tls)}],
    }
