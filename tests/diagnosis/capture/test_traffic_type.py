"""Test parsing TLS ClientHellos, and detecting the purpose of connections from them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture.traffic import BACKEND, TRUST, hello, record
from meshkit.diagnosis.capture import traffic_type
from meshkit.diagnosis.capture.traffic_type import Hello, parse_hello


def test_parse_returns_names() -> None:
    assert parse_hello(record(hello(BACKEND, ("consul/rpc-multi", "h2")))) == Hello(
        BACKEND, ("consul/rpc-multi", "h2"), versions=("TLS 1.2",)
    )


def test_server_name_is_empty_without_sni() -> None:
    assert parse_hello(record(hello(""))) == Hello(versions=("TLS 1.2",))


def test_names_are_found_in_first_segment() -> None:
    # A post-quantum key share makes the ClientHello larger than a segment.
    assert parse_hello(record(hello(BACKEND, ("h2",), padding=1800))[:1400]) == Hello(
        BACKEND, ("h2",), is_complete=False
    )


@pytest.mark.parametrize("length", [6, 43, 60, 100])
def test_truncated_name_is_ignored(length: int) -> None:
    assert parse_hello(record(hello())[:length]) == Hello(is_complete=False)


@pytest.mark.parametrize(
    "payload",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", id="HTTP"),
        pytest.param(b"\x17\x03\x03\0\x05hello", id="encrypted data"),
        pytest.param(b"\x16\x03\x01\0\x04\x02\0\0\x01", id="ServerHello"),
        pytest.param(b"\x80\x2e\x01\x03\x01\0\x15", id="SSL 2"),
    ],
)
def test_other_data_is_not_client_hello(payload: bytes) -> None:
    assert parse_hello(payload) is None


def test_invalid_names_are_escaped() -> None:
    found = parse_hello(record(hello("x").replace(b"\0\0\x01x", b"\0\0\x01\xff")))
    assert found
    assert found.server_name == "\\xff"


@given(st.data())
def test_parse_accepts_damaged_hello(data: st.DataObject) -> None:
    payload = bytearray(record(hello(BACKEND, ("h2",))))
    for _ in range(data.draw(st.integers(1, 4))):
        payload[data.draw(st.integers(6, len(payload) - 1))] = data.draw(st.integers(0, 255))
    assert isinstance(parse_hello(bytes(payload)), Hello)


SAID = {
    f"backend.default.aks.internal.{TRUST}": ("service", "service backend in aks"),
    f"v2.backend.default.aks.internal.{TRUST}": ("service", "service backend (subset v2) in aks"),
    f"aks.internal.{TRUST}": ("gateway", "gateway of aks"),
    f"BACKEND.default.AKS.internal.{TRUST}": ("service", "service BACKEND in AKS"),
    f"server.default.aks.internal.{TRUST}": ("service", "service server in aks"),
    f"web.shop.aks.internal.{TRUST}": ("service", "service web.shop in aks"),
    f"web.default.eu.aks.internal-v1.{TRUST}": ("service", "service web.default.eu in aks"),
    f"web.default.default.partner.external.{TRUST}": ("peer", "service web of peer partner"),
    f"near.default.aks.query.{TRUST}": ("query", "query near in aks"),
    f"server.aks.peering.{TRUST}": ("peering", "peering with aks"),
    f"eu.aks.internal-v1.{TRUST}": ("gateway", "gateway of aks"),
    "server.aks.consul": ("server", "servers of aks, unknown protocol"),
    "www.example.com": ("other", "name www.example.com"),
    "": ("no name", "TLS without SNI"),
}


@pytest.mark.parametrize(("name", "said"), SAID.items(), ids=[name or "none" for name in SAID])
def test_sni_determines_type(name: str, said: tuple[str, str]) -> None:
    found = traffic_type.classify(Hello(name))
    assert (found.kind, found.label) == said


@pytest.mark.parametrize(
    ("name", "protocol", "label"),
    [
        ("consul-server-0.server.aks.consul", "consul/wan-gossip/packet", "WAN gossip to aks"),
        ("consul-server-0.server.aks.consul", "consul/wan-gossip/stream", "WAN gossip to aks"),
        ("server.aks.consul", "consul/rpc-multi", "server RPC in aks"),
        ("consul-server-0.server.aks.mesh.example", "consul/rpc-single", "server RPC in aks"),
        ("server.aks.consul", "consul/rpc-grpc", "server RPC in aks"),
        ("server.aks.consul", "h2", "servers of aks, unknown protocol"),
    ],
)
def test_protocol_determines_server_traffic(name: str, protocol: str, label: str) -> None:
    assert traffic_type.classify(Hello(name, (protocol,))).label == label


def test_hello_without_name_can_be_truncated() -> None:
    assert traffic_type.classify(Hello(is_complete=False)).label == "truncated ClientHello"
