"""Test gRPC health checks."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest
from h2.connection import H2Connection

from meshkit.base.protocols.grpc import encode_request
from meshkit.probes.mechanisms.grpc import GrpcTarget
from probes import http2_server, responders
from probes.authority import Authority, server_context
from probes.http2_server import answer
from probes.once import observe

SERVING = b"\0\0\0\0\2\x08\x01"
DONE = [("grpc-status", "0")]


def _health(connection: H2Connection, stream: int, headers: dict[str, str], body: bytes) -> None:
    """Answer a gRPC health check. Only the service ``web`` exists."""
    asked = headers[":method"], headers[":path"], headers["content-type"], headers["te"]
    assert asked == ("POST", "/grpc.health.v1.Health/Check", "application/grpc", "trailers")
    if body == b"\0\0\0\0\x05\x0a\x03web":
        answer(200, SERVING, trailers=DONE)(connection, stream, headers, body)
    else:
        unknown = [("grpc-status", "5"), ("grpc-message", "unknown%20service")]
        answer(200, headers=unknown)(connection, stream, headers, body)


def test_serving_service_is_ok() -> None:
    with responders.tcp(http2_server.serve(_health)) as port:
        sample = observe(GrpcTarget("127.0.0.1", port, "web"))
    assert sample.ok, sample
    assert set(sample.phases) == {"connect", "write", "processing", "transfer"}


def test_grpc_works_with_tls(tmp_path: Path) -> None:
    ca = Authority()
    context = server_context(ca.leaf(), tmp_path)
    context.set_alpn_protocols(["h2"])
    with responders.tls(context, http2_server.serve(_health)) as port:
        sample = observe(GrpcTarget("127.0.0.1", port, "web", tls=True, roots=ca.root))
    assert sample.ok, sample
    assert "tls" in sample.phases


def test_unknown_service_is_grpc_status() -> None:
    with responders.tcp(http2_server.serve(_health)) as port:
        sample = observe(GrpcTarget("127.0.0.1", port, "other"))
    assert (sample.reason, sample.detail) == ("grpc_status", "NOT_FOUND unknown service")


@pytest.mark.parametrize(
    ("status", "body", "trailers", "reason"),
    [
        pytest.param(200, b"\0\0\0\0\2\x08\x02", DONE, "grpc_not_serving", id="does not serve"),
        pytest.param(200, b"\0\0\0\0\2\x08\x03", DONE, "grpc_not_serving", id="does not know the service"),
        pytest.param(200, b"\0\0\0\0\0", DONE, "grpc_not_serving", id="says nothing, which means unknown"),
        pytest.param(200, b"", [("grpc-status", "14")], "grpc_status", id="unavailable"),
        pytest.param(200, SERVING, [], "grpc_status", id="no status at the end"),
        pytest.param(200, SERVING, [("grpc-status", "-1")], "grpc_status", id="a status that is not a number"),
        pytest.param(200, SERVING, [("grpc-status", "9" * 5000)], "grpc_status", id="a status that is huge"),
        pytest.param(200, b"", DONE, "grpc_status", id="no message"),
        pytest.param(200, SERVING[:-1], DONE, "grpc_status", id="half a message"),
        pytest.param(200, SERVING + SERVING, DONE, "grpc_status", id="two messages"),
        pytest.param(200, b"\1" + SERVING[1:], DONE, "grpc_status", id="a compressed message"),
        pytest.param(200, b"\0\0\0\0\2\x12\x01", DONE, "grpc_status", id="another message"),
        pytest.param(404, b"", [], "http_status", id="no gRPC server"),
        pytest.param(403, b"RBAC: access denied", [], "denied", id="the mesh refuses"),
        pytest.param(
            200,
            b"",
            [("grpc-status", "7"), ("grpc-message", "RBAC: access denied")],
            "denied",
            id="the mesh refuses as gRPC does",
        ),
    ],
)
def test_failed_health_checks_have_reasons(
    status: int, body: bytes, trailers: Sequence[tuple[str, str]], reason: str
) -> None:
    with responders.tcp(http2_server.serve(answer(status, body, trailers=trailers))) as port:
        assert observe(GrpcTarget("127.0.0.1", port)).reason == reason


def test_servers_without_grpc_have_reasons() -> None:
    with responders.tcp(responders.http(b"HTTP/1.1 400 Bad Request\r\n\r\n")) as port:
        assert observe(GrpcTarget("127.0.0.1", port)).reason == "http_garbage"
    with responders.tcp(responders.stay) as port:
        assert observe(GrpcTarget("127.0.0.1", port), timeout_s=0.2).reason == "timeout_processing"


@pytest.mark.parametrize(
    ("service", "message"),
    [
        ("", b""),
        ("web", b"\x0a\x03web"),
        ("a" * 127, b"\x0a\x7f" + b"a" * 127),
        ("a" * 300, b"\x0a\xac\x02" + b"a" * 300),
    ],
)
def test_encode_request_equals_protobuf(service: str, message: bytes) -> None:
    assert encode_request(service) == b"\0" + len(message).to_bytes(4, "big") + message
