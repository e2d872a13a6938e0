"""Test the spans of real Envoys, with OpenTelemetry's SDK as the caller and its protocol's code as the collector."""

import socket
from contextlib import closing
from http.client import HTTPConnection, parse_headers

import grpc
import pytest
from datapath.mesh import Mesh, wait_for
from datapath.sockets import WAIT_S, Server
from datapath.span_collector import get_attributes, run_collector
from datapath.web_pods import get, run_pods
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider, sampling
from ports import reserve_port

from meshkit.services.expose.pod.envoy_parts import create_address, create_extension
from meshkit.services.expose.pod.envoy_telemetry import MAX_EXPORTS

OTHERS = {"Host": "web", "User-Agent": "secret", "x-request-id": "11111111-2222-4333-8444-555555555555"}


@pytest.fixture
def silent_dns():
    """Yield the settings of a cluster whose DNS server is on loopback, and never responds."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        resolver = create_extension(
            "envoy.network.dns_resolver.cares",
            "network.dns_resolver.cares.v3.CaresDnsResolverConfig",
            resolvers=[create_address(*server.getsockname())],
            query_timeout_seconds=10 * WAIT_S,
            query_tries=100,
        )
        yield {"typed_dns_resolver_config": resolver}


def use_collector(mesh, dns, address, *settings):
    for pod in mesh.pods.values():
        pod.tell(collector_cluster=dns)
    mesh.proxy_settings = [f"otlpCollector={address}", *settings]


def start_trace(sampler=sampling.ALWAYS_ON):
    """Return the headers of a request in a new trace."""
    headers = {}
    with TracerProvider(sampler, shutdown_on_exit=False).get_tracer("caller").start_as_current_span("call"):
        propagate.inject(headers)
    return headers


def get_parent(headers):
    return trace.get_current_span(propagate.extract(headers)).get_span_context()


def call(server, port, headers):
    """Return the headers that the application receives."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as client:
        client.request("GET", "/orders?token=secret", headers=headers)
        with server.accept() as connection, connection.makefile("rb") as request:
            assert b"/orders?token=secret" in request.readline()
            received = {name.lower(): value for name, value in parse_headers(request).items()}
            connection.sendall(b"HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n")
        assert client.getresponse().status == 204
    return received


def wait_for_spans(collector, headers):
    span_id = get_parent(headers).span_id.to_bytes(8)
    wait_for(lambda: len(collector.list_descendants(span_id)) == 4, "two spans of each proxy")
    return zip(*collector.list_descendants(span_id), strict=True)


def test_spans_continue_only_sampled_traces(each_mesh, silent_dns):
    mesh = each_mesh
    sampled = start_trace() | {"tracestate": "shop=1"} | OTHERS
    with Server() as server, run_collector() as collector:
        mesh.proxy_settings = []
        port = mesh.expose("web", "http", eks=server.port)
        plain = call(server, port, OTHERS)
        assert call(server, port, sampled) == plain | {name.lower(): value for name, value in sampled.items()}

        use_collector(mesh, silent_dns, f"127.0.0.1:{collector.port}")
        port = mesh.expose("traced", "http", eks=server.port)  # open connections between proxies get no tracer
        assert call(server, port, OTHERS) == plain
        assert call(server, port, OTHERS | {"traceparent": "bad"}) == plain | {"traceparent": "bad"}
        unsampled = get_parent(call(server, port, start_trace(sampling.ALWAYS_OFF)))
        assert (unsampled.is_valid, unsampled.trace_flags.sampled) == (True, False)
        received = call(server, port, sampled)
        services, spans = wait_for_spans(collector, sampled)

    assert received == plain | {"traceparent": received["traceparent"], "tracestate": "shop=1"}
    assert get_parent(received).span_id.to_bytes(8) == spans[-1].span_id
    assert {span.trace_id for _, span in collector.spans} == {get_parent(sampled).trace_id.to_bytes(16)}
    assert services[::2] == tuple(f"meshkit-proxy.{mesh.caller_place.namespace}.{name}" for name in ("aks", "eks"))
    assert get_attributes(spans[0]).items() >= {"url.path": "/orders", "http.status_code": "204"}.items()
    assert "secret" not in str(spans)


@pytest.mark.long
def test_spans_have_no_paths_if_record_has_none(each_mesh, silent_dns):
    with Server() as server, run_collector() as collector:
        use_collector(each_mesh, silent_dns, f"127.0.0.1:{collector.port}", "recordPaths=off")
        web, rpc = start_trace(), start_trace()
        call(server, each_mesh.expose("private", "http", eks=server.port), web)
        port = each_mesh.expose("rpc", "grpc", eks=collector.port)
        channel = grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])
        with channel, pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
            channel.unary_unary("/orders/Get")(b"", metadata=list(rpc.items()), timeout=WAIT_S)
        for headers in (web, rpc):
            _, spans = wait_for_spans(collector, headers)
            assert "orders" not in str(spans)


@pytest.mark.long
@pytest.mark.parametrize("fault", ["down", "hangs", "no name"])
def test_proxies_start_and_serve_without_collector(tmp_path, silent_dns, fault):
    with Mesh(tmp_path) as mesh, Server() as silent, run_pods(1) as (pod,):
        host = "collector.test" if fault == "no name" else "127.0.0.1"
        use_collector(mesh, silent_dns, f"{host}:{silent.port if fault == 'hangs' else reserve_port()}")
        port = mesh.expose("web", "http", eks=pod.port)
        wait_for(lambda: get(mesh.caller.ports["AGENT_PORT"], "/ready")[0] == 200, "a ready proxy")
        headers = start_trace()
        with closing(HTTPConnection("127.0.0.1", port, timeout=WAIT_S)) as client:
            for number in range(4 * MAX_EXPORTS + 10):
                if number == 4 * MAX_EXPORTS:
                    assert max(mesh.caller.read_stats("spans.upstream_rq_(pending_)?active$").values()) <= MAX_EXPORTS
                    page = mesh.caller.read()
                    assert not page["errors"]
                    assert not page["reached_limits"]
                    # On a busy machine, the outcomes also have slow requests.
                    assert not any(each["failed"] for each in page["outcomes"].values())
                    mesh.proxy_settings = []  # the open connection keeps its tracer, but loses the cluster
                    mesh.apply()
                client.request("GET", "/", headers=headers)
                assert client.getresponse().read().decode() == pod.name
